//! The account table.

use std::sync::Arc;

use agora_machine::{CorruptRecord, Record, Table, TableId};
use agora_proto::common::{Code, Refusal};
use agora_proto::credential::fold_username;
use imbl::HashMap;
use serde::{Deserialize, Serialize};

use crate::keys::{Role, UserKey};
use crate::limits::ACCOUNTS_MAX;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccountRow {
    pub username: String,
    pub display_name: String,
    /// Empty once the account is closed.
    pub password_hash: String,
    pub items_purchased: u64,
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

    pub(crate) fn is_open(&self, user: UserKey) -> bool {
        self.rows.get(&user).is_some_and(AccountRow::is_open)
    }

    fn last_id(&self, role: Role) -> u64 {
        let all = UserKey { role, id: 0 }..=UserKey { role, id: u64::MAX };
        self.rows.range(all).next_back().map_or(0, |(last, _)| last.id)
    }

    pub(crate) fn highest_id(&self) -> u64 {
        self.last_id(Role::Buyer).max(self.last_id(Role::Seller))
    }

    pub(crate) fn create(&mut self, role: Role, row: AccountRow, id_floor: u64) -> Result<u64, Refusal> {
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

    pub(crate) fn subtract_items_purchased(&mut self, buyer_id: u64, units: u64) {
        self.rows.update(&UserKey::buyer(buyer_id), |row| {
            row.items_purchased = row.items_purchased.saturating_sub(units);
        });
    }

    /// All units that a buyer has bought and not returned.
    pub(crate) fn items_purchased(&self, buyer_id: u64) -> u64 {
        self.rows.get(&UserKey::buyer(buyer_id)).map_or(0, |row| row.items_purchased)
    }

    pub(crate) fn find(&self, role: Role, username: &str) -> Option<(u64, &AccountRow)> {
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

pub(crate) fn username_taken() -> Refusal {
    Refusal::new(Code::UsernameTaken, "another account has that username: choose another one")
}
