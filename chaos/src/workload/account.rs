//! How sellers and buyers come to the marketplace.

use agora_checker::history::{Action, Answer};
use agora_clients::model::NewAccount;
use agora_clients::{BuyerClient, Client, ClientOptions, Role, SellerClient, Start};
use anyhow::Context;

use super::driver::Driver;
use super::{PASSWORD, Person, Place, client_options};

fn options(driver: &Driver) -> ClientOptions {
    ClientOptions { start: Start::At(driver.client as usize), ..client_options() }
}

/// A buyer who knows the buyer frontends, and is not logged in.
pub(super) fn buyer_client(driver: &Driver, place: &Place) -> anyhow::Result<BuyerClient> {
    Ok(BuyerClient::with_ca_cert(place.buyer_servers.clone(), options(driver), driver.ca_cert.as_deref())?)
}

/// A seller who knows the seller frontends, and is not logged in.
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
        driver.change(action, format!("{role}:{username}"), call, |id| Answer::User { user_id: *id }).await;
    let user_id = created.ok().with_context(|| format!("{username} can't get an account"))?;
    Ok(Person { client: driver.client, user_id, username })
}

/// Has the next call go to the frontend after the one that the client stays with. Tells which that was.
pub(super) fn turn_to_next<R: Role>(client: &Client<R>) -> String {
    let here = client.server().to_owned();
    let mut round = client.servers().chain(client.servers()).skip_while(|server| *server != here);
    if let Some(next) = round.nth(1) {
        client.begin_at(next);
    }
    here
}

/// Opens a new session. False if that did not work: then the client has none, because what it did in the old one would be in the
/// history without its session.
pub(super) async fn login_buyer(driver: &mut Driver, person: &Person, client: &BuyerClient) -> bool {
    login(driver, person, client, Action::LoginBuyer, format!("cart:{}", person.user_id)).await
}

/// The same for a seller.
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
