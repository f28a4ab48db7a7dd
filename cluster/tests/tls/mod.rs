//! Clusters with host names and TLS: what works, and what is refused.

mod life_cycle;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agora_clients::model::NewAccount;
use agora_clients::{BuyerClient, Cents, Client, SellerClient};
use agora_frontends::payment::{Card, Payment, PaymentClient};
use agora_net::{CertRole, Channel, Credentials, Dialer, PemFiles};
use agora_proto::admin::ReadLogRequest;
use agora_proto::admin::admin_client::AdminClient;
use agora_proto::common;
use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::{Call, call};
use agora_proto::trace::recorder_client::RecorderClient;
use agora_proto::trace::{FollowRequest, MetricsRequest};
use agora_proto::v1::customer;
use agora_runtime::{ClusterConfig, Endpoint, FreePorts, Tls};
use prost::Message;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use tempfile::TempDir;
use time::OffsetDateTime;
use tonic::codegen::{Service, http};

use crate::common::*;
use crate::market::{PASSWORD, PATIENT_PAYMENTS, card, lamp, patient, until_version};
use crate::trace::Tracing;

/// A cluster file, `small.toml`, at `localhost` with the certificates of `init`.
struct Site {
    home: TempDir,
    file: ClusterConfig,
}

impl Site {
    fn new(nodes: usize) -> Site {
        let home = tempfile::tempdir().unwrap();
        let printed =
            run_in(home.path(), &format!("init --host localhost --tls {}/tls", home.path().display())).1;
        let mut file = small_cluster_of(nodes, nodes, &home.path().join("data"));
        (file.tls, file.financial.approval_rate) =
            (toml::from_str::<ClusterConfig>(&printed).unwrap().tls, 1.0);
        let file = toml::from_str(&file.to_toml().unwrap().replace("127.0.0.1", "localhost")).unwrap();
        write(&file, home.path());
        Site { home, file }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    #[track_caller]
    fn run(&self, words: &str) -> String {
        let (code, output) = run_in(self.home.path(), words);
        assert_eq!(code, 0, "{words}: {output}");
        output
    }

    fn spawn(&self, words: &str) -> Background {
        Background(command_in(self.home.path(), &format!("{words} --config small.toml")).spawn().unwrap())
    }

    fn until_healthy(&self) {
        until("healthy", || run_in(self.home.path(), "health --config small.toml").0 == 0);
    }

    /// Replaces the CA by one that can sign what `agora cert` can't.
    fn use_own_ca(&self) -> Issuer<'static, KeyPair> {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        fs::write(self.path("tls/ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
        let ca = Issuer::new(params, key);
        self.issue_all(&ca, |_| {});
        ca
    }

    fn issue_all(&self, ca: &Issuer<KeyPair>, change: impl Fn(&mut CertificateParams)) {
        for name in self.file.processes().map(|(_, name, _)| name).chain([Tls::ADMIN]) {
            self.issue(ca, name, &change);
        }
    }

    fn issue(&self, ca: &Issuer<KeyPair>, name: &str, change: impl Fn(&mut CertificateParams)) {
        let role = Credentials::load(self.file.tls.as_ref().unwrap().files(name)).unwrap().role().unwrap();
        let files = Tls::in_directory(&self.path("tls")).files(name);
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::OrganizationalUnitName, role.as_str());
        change(&mut params);
        let key = KeyPair::from_pem(&fs::read_to_string(files.key).unwrap()).unwrap();
        fs::write(files.cert, params.signed_by(&key, ca).unwrap().pem()).unwrap();
    }

    fn until_health(&self, source: &str, code: i32, text: &str) {
        until_health(self.home.path(), source, code, &[text]);
    }

    /// Presents `holder`, a path without its extension.
    fn dialer(&self, holder: &str, server: CertRole) -> Dialer {
        let files =
            PemFiles { ca: self.path("tls/ca.pem"), ..Tls::in_directory(self.home.path()).files(holder) };
        Dialer::new(&agora_net::Proof::Certificate(Credentials::load(files).unwrap()), server)
    }

    async fn connect(&self, holder: &str, node: &Endpoint) -> anyhow::Result<Channel> {
        let role = node.name.split('-').next().unwrap().parse().unwrap();
        Ok(self.dialer(holder, role).connect(node.address.endpoint()?).await?)
    }

    /// Writes straight to the customer database.
    async fn create_account(&self, holder: &str) -> anyhow::Result<()> {
        let [username, display_name, password_hash] =
            [holder, holder, "$hash"].map(|text| text.replace('/', ""));
        let account = customer::CreateAccount {
            role: common::Role::Buyer.into(),
            username,
            display_name,
            password_hash,
        };
        let command = customer::Command {
            idempotency: Some(common::Idempotency::new(holder, b"key", &[])),
            body: Some(customer::command::Body::CreateAccount(account)),
            ..customer::Command::default()
        };
        let call =
            Call { routine: false, id: 1, body: Some(call::Body::Command(command.encode_to_vec().into())) };
        let mut client = DatabaseClient::new(self.connect(holder, &self.file.customer[0]).await?);
        client.pipeline(futures::stream::iter([call])).await?.into_inner().message().await?;
        Ok(())
    }

    async fn sign_up<R: agora_clients::Role>(
        &self,
        frontend: &Endpoint,
        ca: Option<&Path>,
    ) -> anyhow::Result<Client<R>> {
        let client = Client::with_ca_cert(vec![self.file.url(&frontend.address)], patient(), ca)?;
        client.create_account(&NewAccount::new("user", PASSWORD, "user")).await?;
        client.login("user", PASSWORD).await?;
        Ok(client)
    }
}

#[track_caller]
fn assert_refused<T>(outcome: Result<T, impl Into<anyhow::Error>>, cause: &str) {
    let why = format!("{:#}", outcome.err().expect(cause).into());
    assert!(why.contains(cause), "{why}");
}

/// Certificates expire, and are reloaded, within a second.
fn wait_a_second() {
    std::thread::sleep(Duration::from_millis(1100));
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_client_certificates_are_refused_with_their_cause_and_change_nothing() {
    let site = Site::new(1);
    site.run("cert expired --role admin --tls tls --days 0");
    site.run("cert admin --role admin --tls foreign");
    let _launcher = Launcher::up(&site.path("small.toml"));
    wait_a_second();
    let bank = site.file.url(&site.file.financial.members[0].address);
    let agora_clients::model::Card { name, number, expiry, security_code } = card();
    let payment = Payment {
        transaction_id: "t",
        card: &Card { name, number, expiry, security_code },
        amount: Cents(1),
    };
    for (holder, cause) in [
        ("foreign/admin", "UnknownCA"),
        ("tls/expired", "CertificateExpired"),
        ("tls/product-1", "has the role product"),
    ] {
        assert_refused(site.create_account(holder).await, cause);
        let client =
            PaymentClient::with_dialer(&bank, PATIENT_PAYMENTS, &site.dialer(holder, CertRole::Financial))
                .unwrap();
        // If the server's alert arrives before the request is written, hyper drops the cause.
        let (mut refusal, deadline) = (client.authorize(&payment).await, std::time::Instant::now() + TIMEOUT);
        while format!("{refusal:?}").contains("connection was not ready")
            && std::time::Instant::now() < deadline
        {
            refusal = client.authorize(&payment).await;
        }
        assert_refused(refusal, cause);
    }
    for (name, address) in [
        ("customer-1", &site.file.customer[0].address),
        ("financial", &site.file.financial.members[0].address),
    ] {
        assert_refused(connect_without_certificate(&site, address), "CertificateRequired");
        until_file_has(&site.path(&format!("data/logs/{name}.log")), "UnknownIssuer");
        assert!(
            Dialer::default()
                .http()
                .build()
                .unwrap()
                .get(format!("http://{address}/metrics"))
                .send()
                .await
                .is_err()
        );
    }

    let frontend = site.dialer("tls/buyer-1", CertRole::Financial).http().build().unwrap();
    assert_eq!(frontend.get(format!("{bank}/ledger/snapshot")).send().await.unwrap().status(), 403);
    let metrics = frontend.get(format!("{bank}/metrics")).send().await.unwrap().text().await.unwrap();
    assert!(
        metrics.contains("agora_tls_refusals_total{database=\"financial\",stage=\"role\"} 2"),
        "{metrics}"
    );
    assert_eq!(metrics.matches("agora_certificate_expiry_timestamp_seconds{").count(), 2);
    for (node, holder, method, required) in [
        (&site.file.product[0], "tls/buyer-1", "peer.Peer/Link", "product"),
        (&site.file.product[0], "tls/customer-1", "peer.Peer/Link", "product"),
        (&site.file.customer[0], "tls/buyer-1", "peer.Peer/Link", "customer"),
        (&site.file.product[0], "tls/buyer-1", "database.Database/ChangeSeat", "admin"),
        (&site.file.product[0], "tls/buyer-1", "admin.Admin/Hold", "admin"),
        (&site.file.customer[0], "tls/buyer-1", "admin.Admin/Snapshot", "admin"),
    ] {
        let mut channel = site.connect(holder, node).await.unwrap();
        std::future::poll_fn(|context| channel.poll_ready(context)).await.unwrap();
        let request = http::Request::post(format!("/agora.v1.{method}"))
            .header("content-type", "application/grpc")
            .body(tonic::body::Body::empty());
        let status =
            tonic::Status::from_header_map(channel.call(request.unwrap()).await.unwrap().headers()).unwrap();
        assert_eq!(status.code(), tonic::Code::PermissionDenied);
        assert!(status.message().ends_with(&format!("but {required} is required")), "{status}");
    }
    fs::write(site.path("frontend.toml"), site.file.to_toml().unwrap().replace("{name}", "buyer-1")).unwrap();
    until("the backup is refused for its role", || {
        let (code, why) = run_in(site.home.path(), "backup stolen.bak --timeout 0s --config frontend.toml");
        assert!(code == 1 && !site.path("stolen.bak").exists(), "{why}");
        why.contains("has the role frontend")
    });

    fs::write(site.path("expired.toml"), site.file.to_toml().unwrap().replace("{name}", "expired")).unwrap();
    site.until_health("--config expired.toml", 2, "TLS fails, so check your certificate");

    let audit = site.run("audit");
    assert!(audit.contains("accounts: 0,") && audit.contains("charges: 0,"), "{audit}");
    site.create_account("tls/buyer-1").await.unwrap();
    assert!(site.run("audit").contains("accounts: 1,"));

    until_version(&site.file, agora_machine::CLUSTER_VERSION);
    for words in [
        "account buyer tlsbuyer-1",
        "disable-account buyer tlsbuyer-1",
        "enable-account buyer tlsbuyer-1",
        "rotate-jwt-key",
    ] {
        let (code, why) = run_in(site.home.path(), &format!("{words} --config frontend.toml"));
        assert!(code == 1 && why.contains("has the role frontend, but admin is required"), "{why}");
        site.run(words);
    }
    until("a node names the operator", || {
        site.run("logs -n 10000").contains(r#"who="OU=admin,CN=admin at 127.0.0.1" what="rotate-jwt-key""#)
    });
}

#[allow(deprecated, reason = "ring is the only provider in this build")]
fn connect_without_certificate(site: &Site, address: &agora_net::HostPort) -> anyhow::Result<usize> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(rustls::pki_types::pem::PemObject::from_pem_file(site.path("tls/ca.pem"))?)?;
    let config = rustls::ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let tls = rustls::ClientConnection::new(config.into(), address.host().try_into()?)?;
    let mut stream = rustls::StreamOwned::new(tls, std::net::TcpStream::connect(address.to_string())?);
    Ok(std::io::Read::read(&mut stream, &mut [0])?)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn server_certificates_are_verified_and_reloaded() {
    let site = Site::new(1);
    assert_eq!(site.path("tls/ca.key").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let launcher = Launcher::up(&site.path("small.toml"));
    let ca = site.path("tls/ca.pem");
    let sign_up = async |ca| site.sign_up::<agora_clients::Buyer>(&site.file.buyer[0], ca).await;
    assert_refused(sign_up(None).await, "UnknownIssuer");
    site.run("cert customer-1 --tls tls --role customer --host localhost");
    site.run("cert buyer-1 --tls tls --role frontend --host localhost");
    wait_a_second();
    let by_ip = site.file.to_toml().unwrap().replace("localhost", "127.0.0.1");
    fs::write(site.path("by-ip.toml"), &by_ip).unwrap();
    let by_ip: ClusterConfig = toml::from_str(&by_ip).unwrap();
    assert_refused(site.connect("tls/admin", &by_ip.customer[0]).await, "not valid for name");
    assert_refused(
        site.sign_up::<agora_clients::Buyer>(&by_ip.buyer[0], Some(&ca)).await,
        "not valid for name",
    );
    until("status shows it", || site.run("status --config by-ip.toml").contains("fails,"));
    let impostor =
        Endpoint { tcp: None, name: "customer-1".into(), address: site.file.product[0].address.clone() };
    assert_refused(site.connect("tls/admin", &impostor).await, "server's certificate has the role product");

    for (flaw, cause) in
        [("--role frontend", "has the role frontend"), ("--role product --days 0", "expired")]
    {
        site.run("pause product-1");
        site.run(&format!("cert product-1 --tls tls --host localhost {flaw}"));
        wait_a_second();
        site.run("resume product-1");
        until_file_has(&site.path("data/logs/product-1.log"), cause);
        site.connect("tls/admin", &site.file.product[0]).await.unwrap();
    }

    // A new CA and new keys throughout, and then a half-written file.
    fs::remove_dir_all(site.path("tls")).unwrap();
    site.run("init --host localhost --tls tls");
    site.until_healthy();
    fs::write(site.path("tls/buyer-1.pem"), "-----BEGIN").unwrap();
    until_file_has(&site.path("data/logs/buyer-1.log"), "holds no valid PEM certificate");
    assert!(site.run("audit").contains("accounts: 0,"));
    sign_up(Some(&ca)).await.unwrap();
    assert_eq!(alive(&launcher.pids()), launcher.pids());
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_server_certificates_are_refused_until_they_are_renewed() {
    let site = Site::new(1);
    site.run("cert customer-1 --tls tls --role customer --host localhost --days 0");
    site.run("cert buyer-1 --tls tls --role frontend --host localhost --days 0");
    site.run("cert added --tls tls --role product --host db6 --host 192.0.2.6 --days 0");
    let _servers: Vec<_> =
        site.file.processes().map(|(_, name, _)| site.spawn(&format!("serve {name}"))).collect();
    for server in [&site.file.customer[0], &site.file.buyer[0]] {
        until("it listens", || std::net::TcpStream::connect(server.address.to_string()).is_ok());
    }
    wait_a_second();
    assert_refused(site.create_account("tls/admin").await, "expired");
    let ca = site.path("tls/ca.pem");
    assert_refused(site.sign_up::<agora_clients::Buyer>(&site.file.buyer[0], Some(&ca)).await, "expired");

    let added = Tls::in_directory(&site.path("tls")).files("added");
    let expired = fs::read(&added.cert).unwrap();
    site.run("init --host elsewhere --tls tls");
    site.until_healthy();
    assert!(site.run("audit --config small.toml").contains("accounts: 0,"));
    assert_ne!(fs::read(&added.cert).unwrap(), expired);
    assert_eq!(Credentials::load(added).unwrap().hosts(), ["192.0.2.6", "db6"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frontend_presents_its_public_certificate_for_its_public_name() {
    let mut site = Site::new(1);
    site.run("cert shop --tls public --role frontend --host shop.example");
    let (public, tls) =
        (Tls::in_directory(&site.path("public")).files("shop"), site.file.tls.as_mut().unwrap());
    (tls.public_cert, tls.public_key) = (Some(public.cert), Some(public.key));
    let _launcher = Launcher::up(&write(&site.file, site.home.path()));
    site.run("cert shop --tls public --role frontend --host other.example");
    until_file_has(&site.path("data/logs/buyer-1.log"), "not valid for the host shop.example");
    let port = site.file.buyer[0].address.port();
    let http = Dialer::default().http().resolve("shop.example", ([127, 0, 0, 1], port).into());
    let http =
        http.add_root_certificate(reqwest::Certificate::from_pem(&fs::read(public.ca).unwrap()).unwrap());
    assert_eq!(
        http.build()
            .unwrap()
            .get(format!("https://shop.example:{port}/healthz"))
            .send()
            .await
            .unwrap()
            .status(),
        200
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_operated_by_name_over_tls_without_a_launcher() {
    let (site, mut ports) = (Site::new(3), FreePorts::claim(2).unwrap());
    let serve = |name: &str| site.spawn(&format!("serve {name}"));
    let mut servers: std::collections::BTreeMap<_, _> =
        site.file.processes().map(|(_, name, _)| (name, serve(name))).collect();
    site.until_healthy();
    let ca = site.path("tls/ca.pem");
    let seller: SellerClient = site.sign_up(&site.file.seller[0], Some(&ca)).await.unwrap();
    let buyer: BuyerClient = site.sign_up(&site.file.buyer[0], Some(&ca)).await.unwrap();
    buyer.add_to_cart(seller.register_item(&lamp("Lamp", 1)).await.unwrap().item_id, 1).await.unwrap();

    let [added, moved] = [(); 2].map(|()| format!("localhost:{}", ports.next().unwrap().port()));
    let mut adding = site.spawn(&format!("add-node product --name spare --address {added}"));
    until_file_has(&site.path("tls/spare.pem"), "CERTIFICATE");
    servers.insert("spare", serve("spare"));
    assert!(adding.0.wait().unwrap().success());
    until("a stale file learns of the new voter", || {
        site.run("status --json --config small.toml.old").contains(&added)
    });
    let succeeds = |words: &str| until(words, || run_in(site.home.path(), words).0 == 0);
    succeeds("remove-node product-1 --config small.toml");
    servers.remove("product-1");

    let replace = format!("replace-node customer-2 --address {moved} --config small.toml");
    assert_eq!(run_in(site.home.path(), &replace).0, 1, "it still runs");
    servers.remove("customer-2");
    succeeds(&replace);
    servers.insert("customer-2", serve("customer-2"));
    site.until_healthy();
    until("a stale file learns the name from the peers", || {
        site.run("status --json --config small.toml.old").contains(&moved)
    });
    let (_, stale) = run_in(site.home.path(), "health --config small.toml.old");
    assert!(!stale.contains("can't read its"), "{stale}");

    // From here on, each quorum needs the new member.
    servers.retain(|name, _| !["customer-1", "product-2"].contains(name));
    buyer.purchase(&card()).await.unwrap();
    site.run("backup shop.bak --config small.toml");
    assert!(site.run("audit --config small.toml").contains("purchases: 1 "));
}

#[test]
#[ignore = "slow"]
fn health_warns_before_certificates_expire_and_fails_afterwards() {
    let site = Site::new(1);
    let ca = site.use_own_ca();
    let expire_in = |time| site.issue_all(&ca, |params| params.not_after = OffsetDateTime::now_utc() + time);
    expire_in(time::Duration::days(15));
    let _launcher = Launcher::up(&site.path("small.toml"));
    let sources = ["--data data", "--config small.toml"];
    site.until_health(sources[0], 0, r#""warnings":[]"#);

    site.issue(&ca, "buyer-1", |params| {
        params.not_after = OffsetDateTime::now_utc() + time::Duration::days(13)
    });
    for source in sources {
        site.until_health(source, 0, r#""warnings":["buyer-1: the certificate expires at 2"#);
    }
    until_file_has(&site.path("data/logs/buyer-1.log"), "the certificate expires at");

    // No process loads an expired certificate, so this one gets a longer life until all have loaded it.
    let reloads = || {
        let logs = site.file.processes().map(|(_, name, _)| site.read(&format!("data/logs/{name}.log")));
        logs.map(|log| log.matches("reloaded the TLS files").count()).collect::<Vec<_>>()
    };
    assert!([5, 10, 20, 40, 80].into_iter().any(|seconds| {
        let (before, began, life) = (reloads(), std::time::Instant::now(), time::Duration::seconds(seconds));
        expire_in(life);
        let is_loaded = || before.iter().zip(reloads()).all(|(before, now)| now > *before);
        until("it is loaded or has expired", || is_loaded() || began.elapsed() > life);
        is_loaded()
    }));
    for source in sources {
        site.until_health(source, 2, ", the certificate expired at 2");
    }
    until_file_has(&site.path("data/logs/product-1.log"), "the certificate expired at");
    expire_in(time::Duration::days(15));
    site.until_health(sources[0], 0, r#""warnings":[]"#);
}

#[test]
#[ignore = "slow"]
fn an_unfit_certificate_is_refused_with_its_cause_at_reload_and_at_start() {
    type Flaw = fn(&mut CertificateParams);
    let site = Site::new(1);
    let ca = site.use_own_ca();
    let _launcher = Launcher::up(&site.path("small.toml"));
    let flaws: [(Flaw, _); 3] = [
        (
            |params| params.subject_alt_names = vec![rcgen::SanType::DnsName("other".try_into().unwrap())],
            "not valid for the host localhost: it names other",
        ),
        (|params| params.extended_key_usages = vec![ClientAuth], "lacks serverAuth"),
        (|params| params.extended_key_usages = vec![ServerAuth], "lacks clientAuth"),
    ];
    let fails_to_start = |words: &str, cause| {
        let (code, output) = run_in(site.home.path(), &format!("{words} --config small.toml"));
        assert!(code == 1 && output.contains(cause), "{output}");
    };
    for (flaw, cause) in flaws {
        for name in ["product-1", "buyer-1"] {
            site.issue(&ca, name, flaw);
            until_file_has(&site.path(&format!("data/logs/{name}.log")), cause);
            fails_to_start(&format!("serve {name}"), cause);
        }
        site.until_health("--data data", 0, cause);
        site.until_healthy();
    }
    let (flaw, cause) = flaws[2];
    site.issue(&ca, Tls::ADMIN, flaw);
    site.until_health("--config small.toml", 2, cause);
    fails_to_start("up", cause);
}

#[test]
fn health_reports_an_expired_public_certificate_from_any_machine() {
    let mut site = Site::new(1);
    site.run("cert shop --tls public --role frontend --host shop.example --days 0");
    let (public, tls) =
        (Tls::in_directory(&site.path("public")).files("shop"), site.file.tls.as_mut().unwrap());
    (tls.public_cert, tls.public_key) = (Some(public.cert), Some(public.key));
    let ClusterConfig { buyer, seller, .. } = small_cluster_of(1, 1, site.home.path());
    site.file.metrics.extend([
        ("buyer-1".into(), buyer[0].address.clone()),
        ("seller-1".into(), seller[0].address.clone()),
    ]);
    let _launcher = Launcher::up(&write(&site.file, site.home.path()));
    // As on another machine, the metrics' own addresses are out of reach.
    site.file.metrics.clear();
    write(&site.file, site.home.path());
    let until_health = |code, words: &str| {
        until(words, || {
            let health = run_in(site.home.path(), "health --config small.toml");
            health.0 == code && health.1.contains(words) && !health.1.contains("not checked")
        });
    };
    until_health(1, "public certificate expired");
    site.run("cert shop --tls public --role frontend --host shop.example --days 5");
    until_health(0, "public certificate expires");
}

#[test]
#[ignore = "slow"]
fn emptied_stores_are_refused_and_recovered_without_a_launcher() {
    let site = Site::new(1);
    let serve = |name| site.spawn(&format!("serve {name}"));
    let mut running: std::collections::BTreeMap<_, _> =
        site.file.processes().map(|(_, name, _)| (name, serve(name))).collect();
    site.until_healthy();
    for (name, way_out) in
        [("customer-1", "recover customer --accept-loss"), ("financial", "recover financial")]
    {
        running.remove(name);
        fs::remove_dir_all(site.file.data_of(name)).unwrap();
        running.insert(name, serve(name));
        site.until_health("--config small.toml", 2, way_out);
        assert_eq!(run_in(site.home.path(), "backup shop.bak --config small.toml").0, 1);
        site.run(&format!("{way_out} --config small.toml"));
        site.until_healthy();
    }
    site.run("backup shop.bak --config small.toml");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_operator_traces_a_process_or_reads_its_log() {
    let site = Site::new(1);
    let _launcher = Launcher::up(&site.path("small.toml"));
    let tracer = Tracing::start(site.home.path(), "--config small.toml");
    let _: BuyerClient = site.sign_up(&site.file.buyer[0], Some(&site.path("tls/ca.pem"))).await.unwrap();
    let (trace, notes) = tracer.finish();
    assert!(trace.contains("buyer-1 → customer-1: CreateAccount") && notes.is_empty(), "{trace}{notes}");
    assert!(site.run("inspect customer-1 --config small.toml").contains("CreateAccount"));
    let mut node = AdminClient::new(site.connect("tls/buyer-1", &site.file.customer[0]).await.unwrap());
    assert_refused(node.read_log(ReadLogRequest::default()).await, "has the role frontend");
    site.run("partition buyer-1 --config small.toml");
    site.until_health("--config small.toml", 2, "buyer-1: cut off");
    site.run("heal --config small.toml");
    site.until_healthy();

    site.run("cert admin --role admin --tls foreign");
    for (address, role) in [
        (site.file.buyer[0].address.clone(), CertRole::Frontend),
        (site.file.customer[0].address.clone(), CertRole::Customer),
        (site.file.financial.members[0].address.clone(), CertRole::Financial),
    ] {
        let connect = async |holder| {
            let channel = site.dialer(holder, role).connect(address.endpoint()?).await?;
            anyhow::Ok(RecorderClient::new(channel))
        };
        assert_refused(connect("foreign/admin").await, "UnknownCA");
        let mut client = connect("tls/buyer-1").await.unwrap();
        assert_refused(client.follow(FollowRequest::default()).await, "has the role frontend");
        assert_refused(client.metrics(MetricsRequest::default()).await, "has the role frontend");
    }
}
