//! The calls that are timed, by their documented names.

use serde::{Deserialize, Serialize};

/// Derives the enum, the list of its variants and their names from one list.
macro_rules! functions {
    ($($variant:ident: $name:literal,)+) => {
        /// A call of a seller or of a buyer.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Function {
            $(#[doc = concat!("`", $name, "`")] $variant,)+
        }

        impl Function {
            /// In the order of reports.
            pub const ALL: [Function; 23] = [$(Function::$variant),+];

            /// As in reports.
            pub fn name(self) -> &'static str {
                match self {
                    $(Function::$variant => $name,)+
                }
            }
        }
    };
}

// The sellers' come first.
functions! {
    CreateSeller: "create_seller",
    LoginSeller: "login_seller",
    LogoutSeller: "logout_seller",
    GetSellerRating: "get_seller_rating",
    AddItem: "add_item",
    RemoveItem: "remove_item",
    ChangePrice: "change_price",
    UpdateUnits: "update_units",
    AllItemsBySeller: "all_items_by_seller",
    CreateBuyer: "create_buyer",
    LoginBuyer: "login_buyer",
    LogoutBuyer: "logout_buyer",
    DisplayCart: "display_cart",
    AddToCart: "add_to_cart",
    RemoveCart: "remove_cart",
    SaveCart: "save_cart",
    ClearCart: "clear_cart",
    SearchItems: "search_items",
    GetItem: "get_item",
    GetPurchaseHistory: "get_purchase_history",
    MakePurchase: "make_purchase",
    ProvideFeedback: "provide_feedback",
    GetSellerRatingByBuyer: "get_seller_rating_by_buyer",
}

impl Function {
    /// Whether sellers call it, and not buyers.
    pub fn is_sellers(self) -> bool {
        self < Function::CreateBuyer
    }

    /// Whether a password may be hashed for it, which is slow on purpose.
    pub fn may_hash_password(self) -> bool {
        use Function::{CreateBuyer, CreateSeller, LoginBuyer, LoginSeller};
        matches!(self, CreateSeller | LoginSeller | CreateBuyer | LoginBuyer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn functions_serialize_as_their_names() {
        for function in Function::ALL {
            assert_eq!(serde_json::to_value(function).unwrap(), function.name());
        }
    }
}
