//! Resolves server names up front, so that a typo fails at once instead of at the deadline.

use std::net::ToSocketAddrs;

use super::failure::CliError;

/// Succeeds if at least one server's host resolves.
pub(super) fn look_up(servers: &[String]) -> Result<(), CliError> {
    let mut unknown = Vec::new();
    for server in servers {
        let url = if server.contains("://") { server.clone() } else { format!("http://{server}") };
        let Ok(url) = reqwest::Url::parse(&url) else { continue };
        let (Some(host), Some(port)) = (url.host_str(), url.port_or_known_default()) else { continue };
        match (host.trim_matches(['[', ']']), port).to_socket_addrs() {
            Ok(_) => return Ok(()),
            Err(error) => unknown.push(format!("can't resolve server \"{server}\": {error}")),
        }
    }
    Err(CliError::Local(unknown.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fails_only_if_no_host_resolves() {
        let unknown = "nobody.invalid:8201".to_owned();
        let error = look_up(std::slice::from_ref(&unknown)).unwrap_err();
        assert!(error.exit_code() == 2 && error.to_string().contains("nobody.invalid"), "{error}");
        look_up(&[unknown, "http://127.0.0.1:8201".into()]).unwrap();
        look_up(&["[::1]:8201".into()]).unwrap();
    }
}
