//! Authorization: which certificate role may call which gRPC method.

use agora_net::{Caller, CertRole, Guard, Proof};

/// The guard of a node whose peers have this role.
pub(crate) fn guard(proof: &Proof, peers: CertRole) -> Guard {
    Guard::new(proof, move |caller, path| authorize(caller, path, peers))
}

fn authorize(caller: &Caller, path: &str, peers: CertRole) -> Result<(), String> {
    match path {
        "/agora.v1.database.Database/Status" => Ok(()),
        _ if path.starts_with("/grpc.reflection.") || path.starts_with("/agora.v1.alarm.") => Ok(()),
        _ if path.starts_with("/agora.v1.admin.Diagnostics/") => Ok(()),
        "/agora.v1.shop.Shop/Describe" => Ok(()),
        "/agora.v1.shop.Shop/Exchange" => {
            caller.require(&[CertRole::Customer, CertRole::Product, CertRole::Financial])
        }
        "/agora.v1.shop.Shop/Recover" => caller.require(&[CertRole::Admin]),
        // Frontends pay over SOAP, and must not choose the decision.
        "/agora.v1.database.Database/Pipeline" if peers == CertRole::Financial => {
            caller.require(&[CertRole::Admin])
        }
        "/agora.v1.database.Database/Pipeline" | "/agora.v1.news.News/Follow" => {
            caller.require(&[CertRole::Frontend, CertRole::Admin])
        }
        "/agora.v1.database.Database/ChangeSeat" => caller.require(&[CertRole::Admin]),
        _ if path.starts_with("/agora.v1.admin.") => caller.require(&[CertRole::Admin]),
        // All other methods are replication.
        _ => caller.require(&[peers]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_admin_sends_commands_to_the_ledger_and_only_its_members_replicate() {
        let roles = [CertRole::Admin, CertRole::Frontend, CertRole::Financial, CertRole::Product];
        let caller = |role| Caller { role: Some(role), ..Caller::default() };
        let allowed = |path| roles.map(|role| authorize(&caller(role), path, CertRole::Financial).is_ok());
        assert_eq!(allowed("/agora.v1.database.Database/Pipeline"), [true, false, false, false]);
        assert_eq!(allowed("/agora.v1.news.News/Follow"), [true, true, false, false]);
        assert_eq!(allowed("/agora.v1.peer.Peer/Link"), [false, false, true, false]);
        assert_eq!(allowed("/agora.v1.admin.trace.Recorder/Follow"), [true, false, false, false]);
        assert_eq!(allowed("/agora.v1.shop.Shop/Describe"), [true; 4]);
        assert_eq!(allowed("/agora.v1.shop.Shop/Exchange"), [false, false, true, true]);
        assert_eq!(allowed("/agora.v1.shop.Shop/Recover"), [true, false, false, false]);
    }
}
