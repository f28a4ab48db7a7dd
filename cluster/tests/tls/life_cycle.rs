//! Renewal and revocation.

use agora_net::{Acceptor, HostPort, Validity};
use agora_proto::database::StatusRequest;
use tokio::time::timeout;

use super::*;

impl Site {
    fn credentials(&self, holder: &str) -> Credentials {
        Credentials::load(Tls::in_directory(&self.path("tls")).files(holder)).unwrap()
    }

    /// Copies a holder's files to `copy/`, where no renewal or revocation reaches them.
    fn copy(&self, holder: &str) -> PemFiles {
        fs::create_dir_all(self.path("copy")).unwrap();
        for name in ["ca.pem", &format!("{holder}.pem"), &format!("{holder}.key")] {
            fs::copy(self.path("tls").join(name), self.path("copy").join(name)).unwrap();
        }
        Tls::in_directory(&self.path("copy")).files(holder)
    }

    #[track_caller]
    fn fails(&self, words: &str, cause: &str) {
        let (code, why) = run_in(self.home.path(), words);
        assert!(code == 1 && why.contains(cause), "{why}");
    }
}

/// Opens a stream of calls, and returns a future that waits until it breaks.
async fn open_stream(channel: Channel) -> impl Future<Output = ()> {
    let mut client = DatabaseClient::new(channel);
    let mut replies = client.pipeline(futures::stream::pending()).await.unwrap().into_inner();
    async move {
        timeout(TIMEOUT, replies.message()).await.expect("the connection stays open").unwrap_err();
        drop(client);
    }
}

#[test]
fn renewal_keeps_keys_roles_and_hosts_and_names_what_it_cannot_renew() {
    let site = Site::new(1);
    site.run("cert added --tls tls --role product --host *.db --host 192.0.2.6 --days 0");
    site.run("cert --revoke buyer-2 --tls tls");
    let kept = || ["tls/ca.pem", "tls/added.key", "tls/buyer-2.pem"].map(|name| site.read(name));
    let before = kept();
    assert_eq!(site.run("cert --renew-all --tls tls").lines().count(), 20);
    let added = site.credentials("added");
    assert_eq!((added.validity(), added.role()), (Validity::Valid, Some(CertRole::Product)));
    assert_eq!(added.hosts(), ["*.db", "192.0.2.6"]);

    fs::remove_file(site.path("tls/admin.key")).unwrap();
    site.fails("cert --renew-all --tls tls --days 5", "admin was not renewed");
    assert!(matches!(site.credentials("seller-4").validity(), Validity::Expiring(_)));
    site.fails("cert --renew-all --tls typo", "typo/ca.key");
    site.fails("cert --revoke admin --tls typo", "typo/ca.key");
    site.fails("cert --revoke nobody --tls tls", "none is on record");
    site.fails("cert --revoke ca --tls tls", "can't revoke itself");
    assert!(kept() == before && !site.path("typo").exists());

    fs::write(site.path("tls/ca.pem"), &before[0][..before[0].len() - 50]).unwrap();
    site.fails("cert --revoke added --tls tls", "truncated");
}

#[test]
fn revocations_add_up_and_a_revoked_key_is_never_signed_again() {
    let site = Site::new(1);
    // As release 97b8a18 left it.
    fs::remove_dir_all(site.path("tls/issued")).unwrap();
    let first = PemFiles { ca: site.path("tls/ca.pem"), ..site.copy("admin") };
    site.run("cert --renew-all --tls tls");
    site.run("cert other --role admin --tls foreign");
    fs::write(&first.ca, site.read("foreign/ca.pem") + &site.read("tls/ca.pem")).unwrap();
    assert!(site.run("cert --revoke admin --tls tls").contains("2 on record"));
    let older = site.read("tls/ca.pem");
    site.run("cert --revoke buyer-1 --tls tls");
    assert_eq!(site.read("tls/ca.pem").matches("BEGIN X509 CRL").count(), 1);
    fs::write(&first.ca, format!("{older}{}{older}", site.read("tls/ca.pem"))).unwrap();
    assert_eq!(
        ["admin", "buyer-1", "buyer-2"].map(|name| site.credentials(name).is_revoked()),
        [true, true, false]
    );
    assert_eq!(site.credentials("../foreign/other").validity(), Validity::Valid, "its CA has no CRL");

    fs::remove_file(site.path("tls/admin.pem")).unwrap();
    site.run("cert admin --role admin --tls tls");
    assert_ne!(site.read("tls/admin.key"), site.read("copy/admin.key"));
    assert_eq!(site.credentials("admin").validity(), Validity::Valid);
    assert!(Credentials::load(first).unwrap().is_revoked());
}

#[test]
fn a_ca_rotation_neither_undoes_a_revocation_nor_hides_an_incomplete_one() {
    let site = Site::new(1);
    site.run("cert --revoke admin --tls tls");
    let (old_ca, leaked) = (site.read("tls/ca.pem"), site.read("tls/admin.key"));
    site.run("cert admin --role admin --tls new");
    for name in ["ca.pem", "ca.key"] {
        fs::copy(site.path("new").join(name), site.path("tls").join(name)).unwrap();
    }
    assert!(!site.run("cert --renew-all --tls tls").contains("admin"));
    site.run("cert admin --role admin --tls tls");
    assert_ne!(site.read("tls/admin.key"), leaked);

    fs::write(site.path("tls/ca.pem"), old_ca + &site.read("new/ca.pem")).unwrap();
    site.fails("cert --revoke buyer-1 --tls tls", "drop that CA");
    site.run("cert --revoke admin --tls tls");
}

#[test]
fn a_crl_with_a_bad_signature_is_not_loaded() {
    let site = Site::new(1);
    let running = Credentials::load(site.copy("admin")).unwrap();
    site.run("cert --revoke buyer-1 --tls tls");
    let mut text = site.read("tls/ca.pem").into_bytes();
    let at = text[..text.len() - 40].iter().rposition(u8::is_ascii_alphabetic).unwrap();
    text[at] ^= b'a' ^ b'A';
    fs::write(site.path("copy/ca.pem"), text).unwrap();
    wait_a_second();
    assert_eq!(running.validity(), Validity::Valid);
    let restarted = Credentials::load(Tls::in_directory(&site.path("copy")).files("admin")).unwrap();
    assert!(matches!(restarted.validity(), Validity::Invalid(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_client_loses_its_connections_and_others_keep_theirs() {
    let site = Site::new(1);
    let _launcher = Launcher::up(&site.path("small.toml"));
    site.copy("buyer-2");
    let (customer, product) = (&site.file.customer[0], &site.file.product[0]);
    let first = open_stream(site.connect("copy/buyer-2", customer).await.unwrap()).await;
    let second = open_stream(site.connect("copy/buyer-2", product).await.unwrap()).await;
    let other = open_stream(site.connect("tls/admin", customer).await.unwrap()).await;
    site.run("cert --renew-all --tls tls");
    // This node can't reload its own certificate.
    fs::remove_file(site.path("tls/product-1.key")).unwrap();
    site.run("cert --revoke buyer-2 --tls tls");
    tokio::join!(first, second);
    assert_refused(site.create_account("copy/buyer-2").await, "CertificateRevoked");
    assert!(timeout(Duration::from_secs(2), other).await.is_err());
    site.until_healthy();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_server_gets_no_more_calls_until_it_has_a_new_certificate() {
    let site = Site::new(1);
    let _launcher = Launcher::up(&site.path("small.toml"));
    let (url, dialer) = (
        site.file.url(&site.file.financial.members[0].address),
        site.dialer("tls/admin", CertRole::Financial),
    );
    let bank = PaymentClient::with_dialer(url, PATIENT_PAYMENTS, &dialer).unwrap();
    bank.void("pooled").await.unwrap();
    let channel = site.connect("tls/admin", &site.file.product[0]).await.unwrap();
    let broken = open_stream(channel.clone()).await;
    let servers = [("product-1", "product"), ("financial", "financial"), ("buyer-1", "frontend")];
    for (name, _) in servers {
        site.run(&format!("cert --revoke {name} --tls tls"));
    }
    broken.await;
    wait_a_second();
    assert_refused(bank.void("refused").await, "Revoked");
    DatabaseClient::new(channel).status(StatusRequest::default()).await.unwrap_err();
    let ca = site.path("tls/ca.pem");
    let sign_up = async || site.sign_up::<agora_clients::Buyer>(&site.file.buyer[0], Some(&ca)).await;
    assert_refused(sign_up().await, "Revoked");
    site.until_health("--config small.toml", 2, "the certificate is revoked");
    until_file_has(&site.path("data/logs/financial.log"), "the certificate is revoked");

    for (name, role) in servers {
        site.run(&format!("cert {name} --role {role} --host localhost --tls tls"));
    }
    site.until_healthy();
    bank.void("accepted").await.unwrap();
    sign_up().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_ca_ends_the_connections_of_its_clients() {
    let site = Site::new(1);
    site.run("cert admin --role admin --tls foreign");
    let own = site.read("tls/ca.pem");
    fs::write(site.path("tls/ca.pem"), site.read("foreign/ca.pem") + &own).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", HostPort::from(listener.local_addr().unwrap()));
    tokio::spawn(site.dialer("foreign/admin", CertRole::Financial).http().build().unwrap().get(url).send());
    let acceptor = Acceptor::MutualHttps(site.credentials("financial"));
    let (mut stream, _) = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
    fs::write(site.path("tls/ca.pem"), own).unwrap();
    assert_refused(
        timeout(TIMEOUT, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await.unwrap(),
        "UnknownIssuer",
    );
}
