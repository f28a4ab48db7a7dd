//! One sale, its tracking note, and an operator's reset of a password.

use agora_machine::CHECKOUT;
use v1::LineStatus;

use super::orders::{BUYER, OTHER_SELLER, SELLER, change};
use super::*;

impl Subject {
    fn set_tracking(&mut self, session: u8, number: u64, tracking: &str) -> Result<(), Code> {
        let (token_hash, purchase_id, item) = (token(session), purchase_id(1), item(number));
        let command = v1::SetTracking { token_hash, purchase_id, item, tracking: tracking.into() };
        self.apply(None, v1::command::Body::SetTracking(command)).map(drop)
    }

    fn tracking(&self, seller: u8, number: u64) -> Result<String, Code> {
        let query =
            v1::GetSoldLine { seller_id: seller.into(), purchase_id: purchase_id(1), item: item(number) };
        match self.look_up(v1::query::Body::GetSoldLine(query))? {
            v1::response::Body::SoldLine(line) => Ok(line.state.unwrap().tracking),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn only_its_seller_sees_a_sale_and_corrects_it_while_it_is_shipped() {
    let mut subject = Subject::shop(CHECKOUT);
    subject.buy(1);
    assert_eq!(subject.set_tracking(SELLER, 1, "T2"), Err(Code::PurchaseConflict));
    subject.order(change(SELLER, 1, 1, LineStatus::Shipped)).unwrap();
    subject.set_tracking(SELLER, 1, "T2").unwrap();
    for stranger in [BUYER, OTHER_SELLER] {
        assert_eq!(subject.set_tracking(stranger, 1, "T3"), Err(Code::PurchaseNotFound));
        assert_eq!(subject.tracking(stranger, 1), Err(Code::PurchaseNotFound));
    }
    assert_eq!(subject.set_tracking(SELLER, 1, "a\nb"), Err(Code::InvalidField));
    subject.order(change(SELLER, 1, 1, LineStatus::Refunded)).unwrap();
    assert_eq!(subject.set_tracking(SELLER, 1, "T3"), Err(Code::PurchaseConflict));
    let notes = [1, 2, 3].map(|number| subject.tracking(SELLER, number));
    assert_eq!(notes, [Ok("T2".into()), Ok(String::new()), Err(Code::PurchaseNotFound)]);
}

#[test]
fn a_reset_replaces_one_password_and_ends_only_that_users_sessions() {
    let mut subject = Subject::shop(CHECKOUT);
    subject.login(1, 3).unwrap();
    let reset = |role: Role, password_hash: &str| {
        let (username, password_hash) = ("ADA".into(), password_hash.into());
        v1::command::Body::ResetPassword(v1::ResetPassword { role: role.into(), username, password_hash })
    };
    assert!(
        CustomerDb::command_sender(&v1::Command::from(reset(Role::Buyer, "$new")).encode_to_vec())
            == agora_machine::Sender::Operator
    );
    for wrong in [reset(Role::Seller, "$new"), reset(Role::Buyer, "plain"), reset(Role::Buyer, "")] {
        assert_eq!(subject.apply(None, wrong), Err(Code::InvalidField));
    }
    assert!(subject.is_open(BUYER));
    subject.apply(None, reset(Role::Buyer, "$new")).unwrap();
    assert_eq!([BUYER, 3, 2, SELLER].map(|session| subject.is_open(session)), [false, false, true, true]);
    let stored = subject
        .ask(Question::GetCredentials(GetCredentials { role: Role::Buyer.into(), username: "ada".into() }));
    assert_eq!(stored, Ok(Body::Credentials(Credentials { user_id: 1, password_hash: "$new".into() })));
}
