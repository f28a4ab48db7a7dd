//! Buyer and seller accounts. Usernames and ids are unique per role.

use std::sync::Arc;

use agora_machine::{CorruptRecord, Record, Table, TableId};
use agora_proto::common::{Code, Refusal};
use agora_proto::credential::fold_username;
use agora_proto::customer::{
    Account, AccountCreated, CreateAccount, Credentials, GetAccount, GetCredentials, response::Body,
};
use agora_proto::limits::{DISPLAY_NAME_CHARS, USERNAME_CHARS};
use imbl::HashMap;
use serde::{Deserialize, Serialize};

use crate::keys::{Role, UserKey};
use crate::limits::ACCOUNTS_MAX;
use crate::state::CustomerDb;
use crate::validate;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccountRow {
    pub username: String,
    pub display_name: String,
    /// Empty once the account is closed.
    pub password_hash: String,
    items_purchased: u64,
}

/// All accounts, indexed by username.
#[derive(Clone, Debug)]
pub(crate) struct Accounts {
    pub(crate) rows: Table<UserKey, AccountRow>,
    buyers: HashMap<Arc<str>, u64>,
    sellers: HashMap<Arc<str>, u64>,
    /// The oldest account by folded username, of those whose username is not already folded.
    folded: HashMap<(Role, String), u64>,
}

impl Accounts {
    pub(crate) fn new(id: TableId) -> Self {
        Accounts {
            rows: Table::new(id),
            buyers: HashMap::new(),
            sellers: HashMap::new(),
            folded: HashMap::new(),
        }
    }

    fn usernames(&self, role: Role) -> &HashMap<Arc<str>, u64> {
        match role {
            Role::Buyer => &self.buyers,
            Role::Seller => &self.sellers,
        }
    }

    fn usernames_mut(&mut self, role: Role) -> &mut HashMap<Arc<str>, u64> {
        match role {
            Role::Buyer => &mut self.buyers,
            Role::Seller => &mut self.sellers,
        }
    }

    pub(crate) fn exists(&self, user: UserKey) -> bool {
        self.rows.contains_key(&user)
    }

    fn last_id(&self, role: Role) -> u64 {
        let all = UserKey { role, id: 0 }..=UserKey { role, id: u64::MAX };
        self.rows.range(all).next_back().map_or(0, |(last, _)| last.id)
    }

    pub(crate) fn highest_id(&self) -> u64 {
        self.last_id(Role::Buyer).max(self.last_id(Role::Seller))
    }

    fn create(&mut self, role: Role, row: AccountRow, id_floor: u64) -> Result<u64, Refusal> {
        if self.usernames(role).contains_key(row.username.as_str()) {
            return Err(username_taken());
        }
        if self.rows.len() >= ACCOUNTS_MAX {
            return Err(Refusal::new(Code::RateLimited, "no more accounts can be created"));
        }
        let id = self.last_id(role).max(id_floor).saturating_add(1);
        self.index_folded(role, &row.username, id);
        self.usernames_mut(role).insert(row.username.as_str().into(), id);
        self.rows.insert(UserKey { role, id }, row);
        Ok(id)
    }

    pub(crate) fn add_items_purchased(&mut self, buyer_id: u64, units: u64) {
        self.rows.update(&UserKey::buyer(buyer_id), |row| {
            row.items_purchased = row.items_purchased.saturating_add(units);
        });
    }

    /// All units that a buyer has ever bought.
    pub(crate) fn items_purchased(&self, buyer_id: u64) -> u64 {
        self.rows.get(&UserKey::buyer(buyer_id)).map_or(0, |row| row.items_purchased)
    }

    fn find(&self, role: Role, username: &str) -> Option<(u64, &AccountRow)> {
        let id = *self.usernames(role).get(username)?;
        Some((id, self.rows.get(&UserKey { role, id })?))
    }

    /// By any spelling. The exact one wins, so look-alikes from before cluster version 4 keep their logins.
    pub(crate) fn resolve(&self, role: Role, username: &str) -> Option<UserKey> {
        let names = self.usernames(role);
        let id = names.get(username).or_else(|| {
            let folded = fold_username(username);
            names.get(folded.as_str()).or_else(|| self.folded.get(&(role, folded)))
        });
        Some(UserKey { role, id: *id? })
    }

    fn index_folded(&mut self, role: Role, username: &str, id: u64) {
        let folded = fold_username(username);
        if folded != username {
            self.folded.entry((role, folded)).or_insert(id);
        }
    }

    pub(crate) fn load(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        self.rows.load(record)
    }

    /// Rebuilds the username indexes.
    pub(crate) fn index(&mut self) -> Result<(), CorruptRecord> {
        let names: Vec<_> = self
            .rows
            .iter()
            .map(|(user, row)| (user.role, Arc::<str>::from(row.username.as_str()), user.id))
            .collect();
        for (role, username, id) in names {
            self.index_folded(role, &username, id);
            if let Some(other) = self.usernames_mut(role).insert(username, id) {
                let why = format!("the {role:?}s {other} and {id} have the same username");
                return Err(CorruptRecord { key: vec![self.rows.id().0], why });
            }
        }
        Ok(())
    }
}

impl AccountRow {
    pub(crate) fn is_open(&self) -> bool {
        !self.password_hash.is_empty()
    }
}

fn username_taken() -> Refusal {
    Refusal::new(Code::UsernameTaken, "another account has that username: choose another one")
}

pub(crate) fn bad_credentials() -> Refusal {
    Refusal::new(Code::BadCredentials, "wrong username or password")
}

impl CustomerDb {
    pub(crate) fn create_account(&mut self, command: CreateAccount) -> Result<Body, Refusal> {
        let role = validate::role(command.role)?;
        validate::name("username", &command.username, USERNAME_CHARS)?;
        validate::name("display_name", &command.display_name, DISPLAY_NAME_CHARS)?;
        validate::password_hash(&command.password_hash)?;
        if self.system.has_edits() && self.accounts.resolve(role, &command.username).is_some() {
            return Err(username_taken());
        }
        let row = AccountRow {
            username: command.username,
            display_name: command.display_name,
            password_hash: command.password_hash,
            items_purchased: 0,
        };
        let user_id = self.accounts.create(role, row, self.system.cluster().id_floor)?;
        Ok(Body::AccountCreated(AccountCreated { user_id }))
    }

    pub(crate) fn get_account(&self, query: GetAccount) -> Result<Body, Refusal> {
        let role = validate::role(query.role)?;
        let Some(row) = self.accounts.rows.get(&UserKey { role, id: query.user_id }) else {
            return Err(match role {
                Role::Seller => Refusal::new(Code::SellerNotFound, "there is no seller of that id"),
                Role::Buyer => Refusal::field("user_id", "there is no buyer of that id"),
            });
        };
        Ok(Body::Account(Account {
            role: query.role,
            user_id: query.user_id,
            username: row.username.clone(),
            display_name: row.display_name.clone(),
            items_purchased: row.items_purchased,
        }))
    }

    pub(crate) fn get_credentials(&self, query: &GetCredentials) -> Result<Body, Refusal> {
        let role = validate::role(query.role)?;
        match self.accounts.find(role, &query.username).filter(|(_, row)| row.is_open()) {
            Some((user_id, row)) => {
                Ok(Body::Credentials(Credentials { user_id, password_hash: row.password_hash.clone() }))
            }
            None => Err(bad_credentials()),
        }
    }
}
