//! Buyer and seller accounts. Usernames and ids are unique per role.

use agora_proto::common::{self, Code, Refusal};
use agora_proto::limits::{DISPLAY_NAME_CHARS, USERNAME_CHARS};
use agora_proto::v1::customer::{
    Account, AccountCreated, CreateAccount, Credentials, GetAccount, GetCredentials, response::Body,
};

use crate::keys::{Role, UserKey};
use crate::state::CustomerDb;
use crate::tables::accounts::{AccountRow, username_taken};
use crate::validate;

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
        self.account(UserKey { role, id: query.user_id }).map(Body::Account).ok_or_else(|| match role {
            Role::Seller => Refusal::new(Code::SellerNotFound, "there is no seller of that id"),
            Role::Buyer => Refusal::field("user_id", "there is no buyer of that id"),
        })
    }

    pub(crate) fn account(&self, user: UserKey) -> Option<Account> {
        self.accounts.rows.get(&user).map(|row| Account {
            role: common::Role::from(user.role).into(),
            user_id: user.id,
            username: row.username.clone(),
            display_name: row.display_name.clone(),
            items_purchased: row.items_purchased,
        })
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
