//! Client construction, registration and login.

use agora_checker::history::{Action, Answer};
use agora_clients::model::NewAccount;
use agora_clients::{BuyerClient, Client, ClientOptions, Role, SellerClient, Start};
use anyhow::Context;

use super::driver::Driver;
use super::{PASSWORD, Person, Place, client_options};

fn options(driver: &Driver) -> ClientOptions {
    ClientOptions { start: Start::At(driver.client as usize), ..client_options() }
}

pub(super) fn buyer_client(driver: &Driver, place: &Place) -> anyhow::Result<BuyerClient> {
    Ok(BuyerClient::with_ca_cert(place.buyer_servers.clone(), options(driver), driver.ca_cert.as_deref())?)
}

pub(super) fn seller_client(driver: &Driver, place: &Place) -> anyhow::Result<SellerClient> {
    Ok(SellerClient::with_ca_cert(place.seller_servers.clone(), options(driver), driver.ca_cert.as_deref())?)
}

/// A buyer creates an account and logs in.
pub(super) async fn buyer(driver: &mut Driver, place: &Place) -> anyhow::Result<(Person, BuyerClient)> {
    let client = buyer_client(driver, place)?;
    let person = register(driver, place, &client, "buyer", Action::CreateBuyer).await?;
    anyhow::ensure!(login_buyer(driver, &person, &client).await, "{} can't log in", person.username);
    Ok((person, client))
}

/// A seller creates an account and logs in.
pub(super) async fn seller(driver: &mut Driver, place: &Place) -> anyhow::Result<(Person, SellerClient)> {
    let client = seller_client(driver, place)?;
    let person = register(driver, place, &client, "seller", Action::CreateSeller).await?;
    anyhow::ensure!(login_seller(driver, &person, &client).await, "{} can't log in", person.username);
    Ok((person, client))
}

async fn register<R: Role>(
    driver: &mut Driver,
    place: &Place,
    client: &Client<R>,
    role: &str,
    action: Action,
) -> anyhow::Result<Person> {
    let username = format!("{role}-{}-{}", place.run, driver.client);
    let account = &NewAccount::new(&username, PASSWORD, "Chaos Client");
    let call = |key| async move { client.with_key(key).create_account(account).await };
    let created =
        driver.write(action, format!("{role}:{username}"), call, |id| Answer::User { user_id: *id }).await;
    let user_id = created.ok().with_context(|| format!("{username} can't get an account"))?;
    Ok(Person { client: driver.client, user_id, username })
}

/// Switches the client to the next frontend, and returns the previous one.
pub(super) fn switch_frontend<R: Role>(client: &Client<R>) -> String {
    let previous = client.server().to_owned();
    let mut round = client.servers().chain(client.servers()).skip_while(|server| *server != previous);
    if let Some(next) = round.nth(1) {
        client.begin_at(next);
    }
    previous
}

/// Opens a new session. On failure, returns false and leaves the client logged out: further calls in the old
/// session would be recorded without it.
pub(super) async fn login_buyer(driver: &mut Driver, person: &Person, client: &BuyerClient) -> bool {
    login(driver, person, client, Action::LoginBuyer, format!("cart:{}", person.user_id)).await
}

/// Like [`login_buyer`].
pub(super) async fn login_seller(driver: &mut Driver, person: &Person, client: &SellerClient) -> bool {
    login(driver, person, client, Action::LoginSeller, format!("seller:{}", person.username)).await
}

async fn login<R: Role>(
    driver: &mut Driver,
    person: &Person,
    client: &Client<R>,
    action: Action,
    key: String,
) -> bool {
    client.set_token(None);
    let call = |key| async move { client.with_key(key).login(&person.username, PASSWORD).await };
    driver.login(action, key, call).await
}
