//! Request and response types. Prices ([`Cents`](crate::Cents)) and item ids ([`ItemId`](crate::ItemId)) are
//! strings in JSON: `"12.34"`, `"3-17"`.

mod account;
mod cart;
mod item;
mod page;
mod problem;
mod purchase;
mod rating;
mod sale;
mod text;

pub(crate) use account::{AccountCreated, Credentials, OpenedSession};
pub use account::{NewAccount, Session};
pub use agora_catalog::{Condition, NewItem};
pub(crate) use cart::{AddToCart, SaveCart};
pub use cart::{Cart, CartLine, SavedCart};
pub(crate) use item::{ChangePrice, UpdateUnits};
pub use item::{Item, ItemEdit, ItemPage, RegisteredItem, UnitsOnSale};
pub use page::{Page, Search, TextSearch};
pub(crate) use problem::Problem;
pub(crate) use purchase::MakePurchase;
pub use purchase::{Card, Purchase, PurchaseLine, PurchasePage};
pub(crate) use rating::GiveFeedback;
pub use rating::{Feedback, Rating, Vote};
pub use sale::{Sale, SalePage};
