//! Only the cluster's own processes and its operator reach a store, and no credential goes anywhere else.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;

use agora_clients::{BuyerClient, SellerClient};
use agora_net::{Credentials, Dialer, HostPort, PemFiles, Proof, Secret};
use agora_runtime::{ClusterConfig, Role, Tls};
use nix::unistd::{geteuid, setfsuid};
use prost::Message;
use prost_types::FileDescriptorSet;
use reqwest::Method;
use tonic::Code;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use crate::common::*;
use crate::market::{PASSWORD, card, lamp, sign_up};

/// The path of every method that reflection describes.
fn methods() -> BTreeSet<String> {
    use tonic_reflection::pb::{v1, v1alpha};
    let sets = [agora_proto::FILE_DESCRIPTOR_SET, v1::FILE_DESCRIPTOR_SET, v1alpha::FILE_DESCRIPTOR_SET];
    let mut paths = BTreeSet::new();
    for file in sets.into_iter().flat_map(|set| FileDescriptorSet::decode(set).unwrap().file) {
        for service in &file.service {
            paths.extend(
                service
                    .method
                    .iter()
                    .map(|it| format!("/{}.{}/{}", file.package(), service.name(), it.name())),
            );
        }
    }
    paths
}

/// The outcome of a call without a message, which changes nothing. `None` if TLS fails.
async fn call(dialer: &Dialer, at: &HostPort, path: &str, origin: Option<&str>) -> Option<Code> {
    let mut client = tonic::client::Grpc::new(dialer.connect(at.endpoint().unwrap()).await.ok()?);
    client.ready().await.unwrap();
    let mut request = tonic::Request::new(futures::stream::empty::<()>());
    origin
        .into_iter()
        .for_each(|origin| drop(request.metadata_mut().insert("origin", origin.parse().unwrap())));
    let reply =
        client.streaming(request, path.parse().unwrap(), tonic_prost::ProstCodec::<(), ()>::default());
    // Only a failure of the connection has a source.
    reply.await.map_or_else(|status| status.source().is_none().then(|| status.code()), |_| Some(Code::Ok))
}

async fn listed_services(dialer: &Dialer, at: &HostPort) -> Vec<String> {
    let message_request = Some(MessageRequest::ListServices(String::new()));
    let list = futures::stream::iter([ServerReflectionRequest { host: String::new(), message_request }]);
    let mut client = ServerReflectionClient::new(dialer.connect(at.endpoint().unwrap()).await.unwrap());
    let reply = client.server_reflection_info(list).await.unwrap().into_inner().message().await;
    let Some(MessageResponse::ListServicesResponse(listed)) = reply.unwrap().unwrap().message_response else {
        panic!("no list")
    };
    listed.service.into_iter().map(|service| service.name).collect()
}

/// Callers with no proof, and with another cluster's.
fn strangers(file: &ClusterConfig, home: &Path) -> [Proof; 2] {
    let Some(tls) = &file.tls else {
        let other = Secret::open(&home.join("other")).unwrap();
        other.create().unwrap();
        return [Proof::None, Proof::Secret(other)];
    };
    assert_eq!(run_in(home, "init --tls other").0, 0);
    let files = PemFiles { ca: tls.ca.clone(), ..Tls::in_directory(&home.join("other")).files(Tls::ADMIN) };
    [Proof::None, Proof::Certificate(Credentials::load(files).unwrap())]
}

async fn walk_grpc(file: &ClusterConfig, strangers: &[Proof]) {
    let (methods, mut served) = (methods(), BTreeSet::new());
    for (role, name, at) in file.processes() {
        let rightful =
            [Tls::ADMIN, name].map(|holder| Dialer::new(&file.proof(holder).unwrap(), role.into()));
        for path in methods.iter().map(String::as_str).chain(["/agora.v1.later.Service/Call"]) {
            for stranger in strangers {
                let code = call(&Dialer::new(stranger, role.into()), at, path, None).await;
                assert_eq!(code, file.has_secret().then_some(Code::Unauthenticated), "{name} {path}");
            }
            assert_eq!(call(&rightful[0], at, path, Some("null")).await, Some(Code::PermissionDenied));
            let codes = [call(&rightful[0], at, path, None).await, call(&rightful[1], at, path, None).await];
            let is_admitted = |code: &Code| !matches!(code, Code::Unauthenticated | Code::PermissionDenied);
            let code = codes.into_iter().flatten().find(is_admitted);
            if code.unwrap_or_else(|| panic!("{name} {path}: {codes:?}")) != Code::Unimplemented {
                served.insert(path.to_owned());
            }
        }
        if role.is_group() {
            for service in listed_services(&rightful[0], at).await {
                let is_walked = methods.iter().any(|path| path.starts_with(&format!("/{service}/")));
                assert!(is_walked || service == "grpc.health.v1.Health", "{service}");
            }
        }
    }
    assert_eq!(served, methods);
}

async fn walk_http(file: &ClusterConfig, strangers: &[Proof]) {
    for (role, name, at) in file.processes().filter(|(role, ..)| role.is_group()) {
        let status = async |proof: &Proof, method, path: &str, headers: &[(&str, &str)]| {
            let http = Dialer::new(proof, role.into()).http().build().unwrap();
            let request = http.request(method, file.url(at) + path);
            let request =
                headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
            let response = request.send().await.ok()?;
            // Otherwise .NET answers the challenge on a connection that is closing.
            assert!(response.status() != 401 || response.headers()["connection"] == "close");
            Some(response.status().as_u16())
        };
        let (admin, xml) = (&file.proof(Tls::ADMIN).unwrap(), [("content-type", "text/xml")]);
        for path in
            agora_db_node::financial::paths().chain(["/later", "/agora.v1.database.Database/Pipeline"])
        {
            for (stranger, method) in strangers.iter().flat_map(|it| [(it, Method::GET), (it, Method::POST)])
            {
                let refusal = file.has_secret().then_some(401);
                assert_eq!(status(stranger, method, path, &xml).await, refusal, "{name} {path}");
            }
            // With TLS, a database speaks only HTTP/2.
            if role == Role::Financial || file.has_secret() {
                assert_eq!(status(admin, Method::GET, path, &[("origin", "http://a.test")]).await, Some(403));
                for unasked in [&[][..], &[("content-type", "text/plain")]] {
                    assert_eq!(status(admin, Method::POST, path, unasked).await, Some(415), "{name} {path}");
                }
            }
        }
        if role == Role::Financial {
            for path in agora_db_node::financial::paths() {
                let (method, expected) = if path == "/" { (Method::POST, 500) } else { (Method::GET, 200) };
                assert_eq!(status(admin, method, path, &xml).await, Some(expected), "{path}");
            }
        }
        if file.has_secret() {
            let wsdl = Some("/?wsdl").filter(|_| role == Role::Financial);
            for open in ["/healthz", "/readyz", "/metrics"].into_iter().chain(wsdl) {
                assert_eq!(status(&Proof::None, Method::GET, open, &[]).await, Some(200), "{name} {open}");
            }
            let probe = call(&Dialer::default(), at, "/grpc.health.v1.Health/Check", None).await;
            assert_eq!(probe, Some(Code::Internal), "it reaches the service, which misses the message");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_refuses_a_stranger_and_serves_the_cluster_with_and_without_tls() {
    for has_tls in [false, true] {
        let home = tempfile::tempdir().unwrap();
        let mut file = small_cluster(&home.path().join("data"));
        if has_tls {
            assert_eq!(run_in(home.path(), "init --tls tls").0, 0);
            file.tls = Some(Tls::in_directory(&home.path().join("tls")));
        }
        let _launcher = Launcher::up(&write(&file, home.path()));
        assert_eq!(file.data.join("secret").exists(), !has_tls);
        let strangers = strangers(&file, home.path());
        walk_grpc(&file, &strangers).await;
        walk_http(&file, &strangers).await;
    }
}

#[test]
fn an_operator_needs_the_secret_and_gets_it_back_if_it_is_deleted() {
    let (home, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let file = small_cluster(Path::new("data"));
    let _servers = serve(&file, home.path(), |_, _| true);
    assert!(!until_health(home.path(), "--config small.toml", 0, &[]).contains("insecure"));
    write(&file, elsewhere.path());
    for words in ["backup stolen.bak", "disable-account buyer ada", "export accounts"] {
        let (code, said) = run_in(elsewhere.path(), &format!("{words} --config small.toml"));
        assert!(code == 1 && said.contains("secret is not in data/secret"), "{said}");
    }
    until_health(elsewhere.path(), "--config small.toml", 2, &["the secret is refused"]);
    assert_eq!(fs::read_dir(elsewhere.path()).unwrap().count(), 1);
    let with_data = format!("audit --config small.toml --data {}/data", home.path().display());
    assert_eq!(run_in(elsewhere.path(), &with_data).0, 0);

    fs::remove_file(home.path().join("data/secret")).unwrap();
    assert_eq!(run_in(home.path(), "backup shop.bak --config small.toml").0, 0);
    assert_eq!(run_in(home.path(), "restore shop.bak --data restored").0, 0);
    let [first, second] =
        ["data", "restored"].map(|data| fs::read(home.path().join(data).join("secret")).unwrap());
    assert_ne!(first, second);
}

#[test]
fn commands_name_another_user_on_a_stopped_nodes_port_and_send_nothing() {
    if !geteuid().is_root() {
        assert!(std::env::var_os("CI").is_none(), "this test needs root");
        return eprintln!("skipped: it needs root");
    }
    let (home, file) = (tempfile::tempdir().unwrap(), small_cluster(Path::new("data")));
    write(&file, home.path());
    Secret::open(&home.path().join("data")).unwrap().create().unwrap();
    let root = setfsuid(4242.into());
    let listener = std::net::TcpListener::bind(file.product[0].address.to_string());
    setfsuid(root);
    let listener = listener.unwrap();

    let (code, said) = run_in(home.path(), "backup shop.bak --config small.toml");
    assert!(code == 1 && said.contains("another user (uid 4242)"), "{said}");
    until_health(home.path(), "--config small.toml", 2, &["free the port of at least 1 of product-1"]);
    listener.set_nonblocking(true).unwrap();
    let sent = listener.incoming().map_while(Result::ok).map(|it| std::io::read_to_string(it).unwrap());
    assert_eq!(BTreeSet::from_iter(sent), [String::new()].into());
}

#[test]
fn a_store_leaves_loopback_only_with_tls_or_on_request() {
    let home = tempfile::tempdir().unwrap();
    let init = |words: &str| {
        let printed = command_in(home.path(), &format!("init {words}")).output().unwrap().stdout;
        ClusterConfig::parse_toml(&text(&printed)).unwrap()
    };
    assert!(init("--host localhost").has_secret());
    assert!(init("--host db1 --no-tls").insecure && !home.path().join("tls").exists());
    let file = init("--host db1 --host db2 --host db3");
    assert!(file.tls.is_some() && home.path().join("tls/product-1.key").exists());
    assert!(file.metrics.len() == 15 && file.metrics.values().all(HostPort::is_loopback));

    // Nothing binds this address: every command refuses before it gets that far.
    let mut file = small_cluster(Path::new("data"));
    let mut exposed = file.clone();
    exposed.product[0].address = "192.0.2.1:7201".parse().unwrap();
    write(&exposed, home.path());
    for words in ["up", "serve product-1", "serve buyer-1", "audit"] {
        let (code, said) = run_in(home.path(), &format!("{words} --config small.toml"));
        assert!(code == 1 && said.contains("needs TLS: `agora init --host"), "{words}: {said}");
    }
    assert!(!home.path().join("data").exists());

    file.insecure = true;
    let _servers = serve(&file, home.path(), |_, _| true);
    until_health(home.path(), "--config small.toml", 0, &["insecure = true"]);
    assert!(!home.path().join("data/secret").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn no_log_backup_or_trace_holds_a_credential_and_output_files_are_private() {
    let home = tempfile::tempdir().unwrap();
    let mut file = small_cluster(&home.path().join("data"));
    (file.financial.approval_rate, file.http.access_log) = (1.0, true);
    let (config, log) =
        (write(&file, home.path()), fs::File::create(file.data.with_file_name("up.log")).unwrap());
    let mut up = Command::new(PROGRAM);
    let _launcher = Launcher::start_with(
        up.env("AGORA_LOG", "trace").stderr(log),
        &["--config", config.to_str().unwrap()],
    );
    let seller: SellerClient = sign_up(&file.seller, "sam").await;
    let buyer: BuyerClient = sign_up(&file.buyer, "ada-of-the-logs").await;
    let jwt = buyer.login_with_jwt("ada-of-the-logs", PASSWORD).await.unwrap().token;
    buyer
        .add_to_cart(seller.register_item(&lamp("Lamp of the logs", 1)).await.unwrap().item_id, 1)
        .await
        .unwrap();
    buyer.purchase(&card()).await.unwrap();

    let secret = fs::read_to_string(file.data.join("secret")).unwrap();
    for words in ["backup -", "export accounts", "trace --seconds 1 --heartbeats"] {
        let path = home.path().join("output");
        let output = fs::File::create(&path).unwrap();
        output.set_permissions(fs::Permissions::from_mode(0o644)).unwrap();
        assert!(command_in(home.path(), words).stdout(output).status().unwrap().success());
        assert!(!text(&fs::read(&path).unwrap()).contains(&secret), "{words}");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o077 == 0, !words.starts_with("trace"), "{words}");
    }
    let logs = fs::read_dir(file.data.join("logs")).unwrap().map(|entry| entry.unwrap().path());
    let logs: String =
        logs.chain([home.path().join("up.log")]).map(|path| text(&fs::read(path).unwrap())).collect();
    assert!(logs.contains(" DEBUG agora_"));
    for hidden in
        [&secret, &jwt, &seller.token().unwrap(), PASSWORD, "of-the-logs", "of the logs", "4111111111111111"]
    {
        let as_list = format!("{:?}", hidden.as_bytes());
        assert!(!logs.contains(hidden) && !logs.contains(as_list.trim_matches(['[', ']'])), "{hidden}");
    }
}

#[test]
#[ignore = "needs curl, grpcurl and zeep"]
fn the_manuals_calls_with_the_secret_work() {
    let (Ok(python), Ok(_)) =
        (std::env::var("AGORA_PYTHON"), Command::new("grpcurl").arg("-version").output())
    else {
        return crate::skip::skip("install grpcurl, and set AGORA_PYTHON to an interpreter that has zeep");
    };
    let home = tempfile::tempdir().unwrap();
    let file = small_cluster(&home.path().join("data"));
    let _launcher = Launcher::up(&write(&file, home.path()));
    let section =
        include_str!("../../docs/api.md").split("\n## ").find(|it| it.starts_with("Calling a store"));
    let section = section.unwrap().replace("127.0.0.1:7201", &file.product[0].address.to_string());
    let section = section.replace("127.0.0.1:8000", &file.financial.members[0].address.to_string());
    let mut printed = String::new();
    for block in section.split("```").skip(1).step_by(2) {
        let (language, code) = block.split_once('\n').unwrap();
        let (program, flags) = if language == "python" { (python.as_str(), "-c") } else { ("sh", "-ec") };
        let output =
            Command::new(program).args([flags, code]).current_dir(&home).env("no_proxy", "*").output();
        let output = output.unwrap();
        assert!(output.status.success(), "{code}: {}", text(&output.stderr));
        printed += &text(&output.stdout);
    }
    assert!(["\"product-1\"", "\"charged\"", "True"].iter().all(|it| printed.contains(it)), "{printed}");
}
