//! The released modules, each with a part of one database's calls. Only their `Command`, `Query` and `Response` are
//! types of their own, which encode as those of [`v1`](crate::v1) do.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]
#![allow(missing_docs, clippy::doc_markdown)]

// Generated code finds other packages through `super`.
use crate::common;

/// The customer database's calls up to cluster version 6. [`crate::v1::customer`] has all.
pub mod customer {
    pub use crate::v1::customer::{
        AbortPurchase, Account, AccountCreated, AddToCart, Attempt, BeginPurchase, Cart, CartLine, CartSaved,
        Challenge, ChangePassword, ClaimPurchases, ClaimedPurchases, ClearCart, CloseAccount, CloseSession,
        CompletePurchase, CreateAccount, Credentials, Done, GetAccount, GetCart, GetChallenge,
        GetCredentials, GetOver, GetPurchase, GetSession, GetUnfinished, ListPurchases, ListSales,
        ListWithdrawals, LogIn, LoggedIn, OpenSession, Over, Proof, Purchase, PurchaseCursor, PurchaseLine,
        PurchasePage, PurchaseState, RemoveFromCart, Sale, SaleCursor, SalePage, SaveCart, Session,
        SessionOpened, SetDisabled, SettlePurchase, SigningKey, Sweep, Throttled, TouchSession, Unfinished,
        Withdrawals,
    };
    tonic::include_proto!("agora.v1.retired_customer");
}

/// The customer database's calls of cluster version 7. [`crate::v1::customer`] has all.
pub mod customer_extension {
    pub use crate::v1::customer::{Empty, RetiredKey, RotateSigningKey, SigningKeys};
    tonic::include_proto!("agora.v1.customer_extension");
}

/// The customer database's calls of cluster version 8. [`crate::v1::customer`] has all.
pub mod orders {
    pub use crate::v1::customer::{
        Address, AdvanceRefund, BeginOrder, ChangeLine, HasBought, LineChanged, LineState, LineStatus,
        ListSoldLines as ListSales, Order, OrderPage, Refund, RefundStep, Refunds, SoldLine as Sale,
        SoldLinePage as SalePage,
    };
    tonic::include_proto!("agora.v1.orders");
}

/// The product database's calls up to cluster version 7. [`crate::v1::product`] has all.
pub mod product {
    pub use crate::v1::product::{
        ChangePrice, CommitReservation, Condition, Done, EditItem, Feedback, ForgetSold, GetItems,
        GetSellerRating, GetTotals, GiveFeedback, Item, ItemPage, ItemRegistered, Items, KeywordList,
        ListItemsOfSeller, ListSold, RegisterItem, ReleaseReservation, RemoveItem, Reservation,
        ReservationState, Reserve, ReserveLine, ReservedLine, Search, SearchCursor, SellerRating, Sold,
        Sweep, TextSearch, Totals, UnitsUpdated, UpdateUnits, Vote, WithdrawItems, Withdrawn,
    };
    tonic::include_proto!("agora.v1.retired_product");
}

/// The product database's calls of cluster version 8. [`crate::v1::product`] has all.
pub mod product_extension {
    pub use crate::v1::product::{
        Category, CategoryPage, DescribedItem as Item, DescribedItemPage as ItemPage, Details,
        EditDescribedItem as EditItem, ListCategories, PriceCursor, RegisterDescribedItem as RegisterItem,
        ReturnLine, Sort, SortedSearch as Search, sorted_search as search,
    };
    tonic::include_proto!("agora.v1.product_extension");
}

#[cfg(test)]
mod tests;
