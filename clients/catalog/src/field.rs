//! The fields that a column can hold, and their headers in each layout.

use std::fmt;

use crate::currency;

/// A longer cell is not a header that we know.
const HEADER_BYTES_MAX: usize = 255;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    Name,
    Category,
    Keywords,
    Condition,
    Price,
    Quantity,
    ItemId,
    /// What `seller items --csv` saw, and when.
    ExportedStock,
    Sku,
    Title,
    Description,
    Tags,
    ImageUrl,
    CategoryName,
    /// A variant's size, colour or the like.
    Option,
    /// A short description, which precedes the long one.
    Summary,
    VariantImage,
    /// Vendure's `category:Plants|color:green`.
    Facets,
    /// What a product's variants refer to it by.
    Handle,
    Parent,
    /// WooCommerce's or Magento's product type.
    Kind,
    /// Magento has a further row for each store view in which a product differs.
    StoreView,
    /// The variants of Magento's configurable product.
    Variations,
    /// A vendor or a brand, which becomes a tag.
    Brand,
    /// Stands in for an empty category.
    SpareCategory,
    Currency,
    Status,
    /// Empty if Shopify does not count the stock.
    Tracker,
    InStock,
    SalePrice,
    /// Whether the sale price applies.
    OnSale,
    SaleStarts,
    SaleEnds,
}

pub const FIELD_COUNT: usize = Field::SaleEnds as usize + 1;

/// The fields that users can name. The classic six come first.
const NAMED: [(Field, &str); 22] = [
    (Field::Name, "name"),
    (Field::Category, "category"),
    (Field::Keywords, "keywords"),
    (Field::Condition, "condition"),
    (Field::Price, "price"),
    (Field::Quantity, "quantity"),
    (Field::ItemId, "item_id"),
    (Field::ExportedStock, "exported_stock"),
    (Field::Sku, "sku"),
    (Field::Title, "title"),
    (Field::Description, "description"),
    (Field::Tags, "tags"),
    (Field::ImageUrl, "image_url"),
    (Field::CategoryName, "category_name"),
    (Field::Option, "option"),
    (Field::Brand, "brand"),
    (Field::Status, "status"),
    (Field::Currency, "currency"),
    (Field::SalePrice, "sale_price"),
    (Field::OnSale, "on_sale"),
    (Field::SaleStarts, "sale_starts"),
    (Field::SaleEnds, "sale_ends"),
];

/// Headers as [`normalized`], best first.
type Synonyms = [(Field, &'static str)];

/// Two of these for one field are an error.
pub const CLASSIC: [(Field, &str); 6] = [
    (Field::Name, "name itemname productname"),
    (Field::Category, "category"),
    (Field::Keywords, "keywords keyword"),
    (Field::Condition, "condition"),
    (Field::Price, "price unitprice pricein priceus"),
    (Field::Quantity, "quantity qty"),
];

const DETAILS: &Synonyms = &[
    (Field::ItemId, "itemid"),
    (Field::ExportedStock, "exportedstock"),
    (Field::Sku, "sku"),
    (Field::Title, "title"),
    (Field::Description, "description"),
    (Field::Tags, "tags"),
    (Field::ImageUrl, "imageurl"),
    (Field::CategoryName, "categoryname"),
    (Field::Status, "status"),
    (Field::Currency, "currency"),
];

const COMMON: &Synonyms = &[
    (Field::Title, "producttitle itemtitle"),
    (Field::Name, "product item article"),
    (Field::Category, "categories producttype type productcategory collection department"),
    (Field::Condition, "itemcondition googleshoppingcondition"),
    (Field::Price, "variantprice regularprice sellingprice retailprice listprice priceeach saleprice"),
    (Field::SalePrice, "saleprice specialprice"),
    (Field::OnSale, "onsale isonsale onsaleyn onsaleyesno onsale01 saleactive saleenabled"),
    (
        Field::SaleStarts,
        "salestarts salestart salestartdate datesalepricestarts specialpricefromdate specialfromdate",
    ),
    (Field::SaleEnds, "saleends saleend saleenddate datesalepriceends specialpricetodate specialtodate"),
    (Field::Currency, "currencycode pricecurrency"),
    (
        Field::Status,
        "productstatus published publishedononlinestore productonline active isactive enabled visible \
         availability stockstatus",
    ),
    (Field::Brand, "vendor brand brands brandname"),
    (Field::SpareCategory, "productcategory"),
    (
        Field::Quantity,
        "variantinventoryqty inventoryquantity stock stockonhand stockquantity stockqty stocklevel inventory \
         quantityavailable availablequantity quantityonhand qtyonhand onhand unitsinstock units",
    ),
    (Field::Sku, "variantsku productsku sellersku productcode itemcode articlenumber itemnumber partnumber"),
    (Field::Description, "bodyhtml productdescription itemdescription longdescription"),
    (Field::Summary, "shortdescription"),
    (Field::Tags, "tag producttags"),
    (Field::Facets, "facets"),
    (Field::ImageUrl, "imagesrc productimageurl imagelink images image picture photo assets"),
    (Field::VariantImage, "variantimage variantimageurl variantassets"),
];

/// The headers of a variant's options in a plain list, which may be followed by a number.
const OPTIONS: &str = "color colour size variant variantname varianttitle variantvalue variation variationname \
                       variationtitle variationvalue option optionvalue";

const SHOPIFY: &Synonyms =
    &[(Field::Handle, "handle urlhandle"), (Field::Tracker, "variantinventorytracker inventorytracker")];

const WOOCOMMERCE: &Synonyms =
    &[(Field::Handle, "id"), (Field::Parent, "parent"), (Field::Kind, "type"), (Field::InStock, "instock")];

const MAGENTO: &Synonyms = &[
    (Field::Kind, "producttype"),
    (Field::StoreView, "storeviewcode"),
    (Field::Variations, "configurablevariations"),
    (Field::InStock, "isinstock"),
];

/// The kind of file.
#[derive(Clone, Copy, PartialEq)]
pub enum Layout {
    /// Agora's own columns, with numbered categories. Nothing is derived or inherited.
    Classic,
    Shopify,
    WooCommerce,
    Magento,
    Other,
}

impl Layout {
    /// The headers besides [`CLASSIC`], best first.
    pub(crate) fn synonyms(self) -> impl Iterator<Item = (Field, &'static str)> {
        let tables: &[&Synonyms] = match self {
            Layout::Classic => &[DETAILS],
            Layout::Shopify => &[SHOPIFY, DETAILS, COMMON],
            Layout::WooCommerce => &[WOOCOMMERCE, DETAILS, COMMON],
            Layout::Magento => &[MAGENTO, DETAILS, COMMON],
            Layout::Other => &[DETAILS, COMMON],
        };
        let rows = tables.iter().copied().flatten();
        rows.flat_map(|(field, headers)| headers.split(' ').map(|header| (*field, header)))
    }

    pub(crate) fn is_option(self, header: &str) -> bool {
        let is_numbered = |prefix| {
            let rest = header.strip_prefix(prefix).unwrap_or_default();
            matches!(rest.trim_start_matches(|c: char| c.is_ascii_digit()), "value" | "values")
        };
        match self {
            Layout::Classic => false,
            Layout::Shopify => is_numbered("option"),
            Layout::WooCommerce => is_numbered("attribute"),
            Layout::Magento | Layout::Other => {
                let unnumbered = header.trim_end_matches(|c: char| c.is_ascii_digit());
                is_numbered("option") || OPTIONS.split(' ').any(|known| known == unnumbered)
            }
        }
    }

    pub(crate) fn is_shop_export(self) -> bool {
        matches!(self, Layout::Shopify | Layout::WooCommerce | Layout::Magento)
    }
}

impl Field {
    pub fn named(name: &str) -> Result<Self, String> {
        let found = NAMED.iter().find(|(_, known)| normalized(known) == normalized(name));
        found.map(|(field, _)| *field).ok_or_else(|| {
            format!(
                "\"{name:.32}\" is not a field; the fields are {}",
                NAMED.map(|(_, name)| name).join(", ")
            )
        })
    }

    pub(crate) fn has_many_columns(self) -> bool {
        matches!(self, Field::Option | Field::Status | Field::Brand)
    }

    pub(crate) fn classic(header: &str) -> Option<Self> {
        CLASSIC.iter().find(|(_, headers)| headers.split(' ').any(|it| it == header)).map(|(field, _)| *field)
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(NAMED.iter().find(|(field, _)| field == self).map_or("", |(_, name)| name))
    }
}

/// A set of fields.
#[derive(Clone, Copy, Debug, Default)]
pub struct Fields(u64);

const _: () = assert!(FIELD_COUNT <= u64::BITS as usize);

impl Fields {
    pub fn insert(&mut self, field: Field) {
        self.0 |= 1 << field as u32;
    }

    pub fn remove(&mut self, field: Field) {
        self.0 &= !(1 << field as u32);
    }

    pub fn contains(self, field: Field) -> bool {
        self.0 & (1 << field as u32) != 0
    }
}

/// A header's letters and digits in lower case, without a price's currency at the end.
pub fn normalized(header: &str) -> String {
    if header.is_empty() || header.len() > HEADER_BYTES_MAX {
        return String::new();
    }
    let letters = header.chars().filter(|c| c.is_alphanumeric()).collect::<String>().to_lowercase();
    // Elsewhere, such a word may be a unit, as in `Size (ft)`.
    let sign =
        letters.contains("price").then(|| currency::sign_in_text(header)).flatten().unwrap_or_default();
    letters.strip_suffix(&sign.to_lowercase()).unwrap_or(&letters).to_owned()
}
