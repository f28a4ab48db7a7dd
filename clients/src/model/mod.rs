//! Request and response types. Prices ([`Cents`](crate::Cents)) and item ids ([`ItemId`](crate::ItemId)) are
//! strings in JSON: `"12.34"`, `"3-17"`.

mod account;
mod cart;
mod details;
mod event;
mod item;
mod order;
mod page;
mod purchase;
mod rating;
mod text;

pub(crate) use account::{AccountCreated, Credentials, OpenedSession};
pub use account::{NewAccount, Session};
pub use agora_catalog::{Condition, ItemDetails, NewItem};
#[cfg(feature = "cli")]
pub(crate) use cart::TitledCart;
#[cfg(feature = "cli")]
pub(crate) use cart::TitledLine;
pub use cart::{Cart, CartLine, Expected, SavedCart};
pub(crate) use cart::{ItemUnits, Quoted, SaveCart};
pub use details::{Category, CategoryPage, DetailedItem, DetailedItemPage, DetailsEdit};
pub(crate) use details::{Uncategorized, WithDetails};
pub use event::{Event, EventKind, EventPage, EventStart};
pub use item::{Item, ItemEdit, ItemPage, RegisteredItem, UnitsOnSale};
pub(crate) use order::LineChanged;
pub use order::{
    Address, DetailedSale, DetailedSalePage, LineState, LineStatus, Order, OrderLine, OrderPage, Restock,
};
pub use page::{Page, Search, Sort, TextSearch};
pub(crate) use purchase::MakePurchase;
#[cfg(feature = "cli")]
pub(crate) use purchase::Receipt;
pub use purchase::{Card, Purchase, PurchaseLine, PurchasePage, Sale, SalePage};
pub use rating::{Feedback, Rating, Vote};
