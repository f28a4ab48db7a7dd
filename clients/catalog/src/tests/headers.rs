//! Shop exports with all of their columns import without options.

use super::*;

const MAGENTO: &str = "\
sku,store_view_code,attribute_set_code,product_type,categories,product_websites,name,description,short_description,\
weight,product_online,tax_class_name,visibility,price,special_price,special_price_from_date,special_price_to_date,\
url_key,meta_title,meta_keywords,meta_description,base_image,base_image_label,small_image,thumbnail_image,\
swatch_image,created_at,updated_at,new_from_date,new_to_date,display_product_options_in,map_price,msrp_price,\
map_enabled,gift_message_available,custom_design,custom_design_from,custom_design_to,custom_layout_update,\
page_layout,product_options_container,msrp_display_actual_price_type,country_of_manufacture,additional_attributes,\
qty,out_of_stock_qty,use_config_min_qty,is_qty_decimal,allow_backorders,use_config_backorders,min_cart_qty,\
use_config_min_sale_qty,max_cart_qty,use_config_max_sale_qty,is_in_stock,notify_on_stock_below,\
use_config_notify_stock_qty,manage_stock,use_config_manage_stock,use_config_qty_increments,qty_increments,\
use_config_enable_qty_inc,enable_qty_increments,is_decimal_divided,website_id,deferred_stock_update,related_skus,\
related_position,crosssell_skus,upsell_skus,additional_images,hide_from_product_page,custom_options,\
bundle_price_type,bundle_sku_type,bundle_price_view,bundle_weight_type,bundle_values,bundle_shipment_type,\
associated_skus,downloadable_links,downloadable_samples,configurable_variations,configurable_variation_labels";

const SHOPIFY_OLDER: &str = "\
Handle,Title,Body (HTML),Vendor,Product Category,Type,Tags,Published,Option1 Name,Option1 Value,Option1 Linked To,\
Variant SKU,Variant Grams,Variant Inventory Tracker,Variant Inventory Qty,Variant Inventory Policy,\
Variant Fulfillment Service,Variant Price,Variant Compare At Price,Variant Requires Shipping,Variant Taxable,\
Unit Price Total Measure,Unit Price Total Measure Unit,Unit Price Base Measure,Unit Price Base Measure Unit,\
Variant Barcode,Image Src,Image Position,Image Alt Text,Gift Card,SEO Title,SEO Description,\
Google Shopping / Google Product Category,Google Shopping / Custom Label 0,Deal (product.metafields.custom.deal),\
Variant Image,Variant Weight Unit,Variant Tax Code,Cost per item,Included / US,Price / US,Compare At Price / US,\
Included / International,Price / International,Compare At Price / International,Status";

const SHOPIFY_NEWER: &str = "\
Title,URL handle,Description,Vendor,Product category,Type,Tags,Published on online store,Status,SKU,Barcode,\
Option1 name,Option1 value,Price,Price / Europe,Compare-at price,Compare-at price / Europe,Cost per item,Charge tax,\
Tax code,Unit price total measure,Unit price base measure unit,Inventory tracker,Inventory quantity,\
Continue selling when out of stock,Weight value (grams),Weight unit for display,Requires shipping,\
Fulfillment service,Product image URL,Image position,Image alt text,Variant image URL,Gift card,SEO title";

const WOOCOMMERCE: &str = "\
ID,Type,SKU,GTIN,Name,Published,Is featured?,Visibility in catalog,Short description,Description,\
Date sale price starts,Date sale price ends,Tax status,Tax class,In stock?,Stock,Low stock amount,\
Backorders allowed?,Sold individually?,Weight (kg),Length (cm),Allow customer reviews?,Purchase note,Sale price,\
Regular price,Categories,Tags,Shipping class,Images,Download limit,Download expiry days,Parent,Grouped products,\
Upsells,Cross-sells,External URL,Button text,Position,Brands,Cost of goods,Attribute 1 name,Attribute 1 value(s),\
Attribute 1 visible,Attribute 1 global,Attribute 1 default,Meta: _min_variation_price,Download 1 URL";

const VENDURE: &str = "name,slug,description,assets,facets,optionGroups,optionValues,sku,price,taxCategory,\
                       stockOnHand,trackInventory,variantAssets,variantFacets,enabled";

const AGORA: &str = "item_id,seller_id,name,category,keywords,condition,price,quantity,thumbs_up,thumbs_down,sku,\
                     title,description,tags,image_url,category_name";

/// A row is `HEADER=CELL` between semicolons, where the first of a header counts. Each other cell is `1`.
fn export(header: &str, rows: &[&str]) -> String {
    let row = |cells: &&str| {
        let cell = |title| cells.split(';').find_map(|it| it.strip_prefix(title)?.strip_prefix('='));
        Vec::from_iter(header.split(',').map(|title| format!("\"{}\"", cell(title).unwrap_or("1")))).join(",")
    };
    format!("{header}\n{}", Vec::from_iter(rows.iter().map(row)).join("\n"))
}

#[test]
fn no_column_of_a_known_export_stops_it_or_changes_its_price() {
    for (header, row) in [
        (SHOPIFY_OLDER, "Title=Mug;Option1 Value=;Variant Price=24"),
        (SHOPIFY_NEWER, "Title=Mug;Option1 value=;Price=24"),
        (
            WOOCOMMERCE,
            "Name=Mug;Regular price=32;Sale price=24;Date sale price starts=;Date sale price ends=",
        ),
        (VENDURE, "name=Mug;optionValues=;price=24"),
        (AGORA, "title=Mug;condition=new;price=24"),
    ] {
        assert_eq!(summary(&valid(export(header, &[row]), &mapped(&[]))), ["Mug|1|24.00|1"], "{header}");
    }
}

fn magento(rows: &[&str]) -> String {
    let rest = "store_view_code=;product_type=simple;categories=Bags;name=Tote;price=32.000000;special_price=;\
                special_price_from_date=;special_price_to_date=;qty=5.0000";
    let rows = Vec::from_iter(rows.iter().map(|row| format!("{row};{rest}")));
    export(MAGENTO, &Vec::from_iter(rows.iter().map(String::as_str)))
}

#[test]
fn magento_sells_at_its_special_price_while_that_lasts() {
    let file = magento(&[
        "sku=A;special_price=24.000000",
        "sku=B;special_price=24;special_price_from_date=6/1/16;special_price_to_date=12/31/60",
        "sku=C;special_price=24;special_price_to_date=6/1/16",
        "sku=D;special_price=40",
    ]);
    let expected = ["Tote|A|24.00|5", "Tote|B|24.00|5", "Tote|C|32.00|5", "Tote|D|32.00|5"];
    assert_eq!(summary(&valid(file, &at_sale_prices(mapped(&[])))), expected);
    assert_eq!(summary(&read("name,price,special_price,qty\nTote,32.00,24.00,5")), ["Tote||24.00|5"]);
}

#[test]
fn magentos_parents_store_views_and_disabled_products_are_no_items() {
    let file = magento(&[
        "sku=A;store_view_code=de;name=Tasche;price=;qty=",
        "sku=A;visibility=Not Visible Individually",
        "sku=B;product_online=2",
        "sku=C",
        "sku=D;store_view_code=default",
        "sku=P;product_type=configurable;configurable_variations=sku=A,size=S|sku=B,size=M",
        "sku=Q;product_type=configurable;product_online=2;configurable_variations=sku=C,size=S",
        "sku=R;product_type=bundle",
        "sku=S;product_type=grouped;price=",
    ]);
    let import = valid(file, &mapped(&[]));
    assert_eq!(summary(&import), ["Tote|A|32.00|5", "Tote|D|32.00|5"]);
    for note in
        ["store views left out: row 2.", "products left out: rows 4, 5.", "become items: rows 7, 8, 9, 10."]
    {
        assert_noted(&import, note);
    }
}

#[test]
fn product_types_tell_a_short_magento_file_from_a_plain_list() {
    let file = |one: &str, two: &str| {
        format!("sku,name,price,special_price,qty,product_type\nA,Tote,32,,4,{one}\nC,Drive,90,,4,{two}")
    };
    for category in ["External drives", "Variable speed", "Bundle"] {
        let import = valid(file("Bags", category), &mapped(&[]));
        assert_eq!(summary(&import), ["Tote|A|32.00|4", "Drive|C|90.00|4"]);
        assert_eq!(import.offers[1].details.category_name, category);
    }
    let magento = file("simple", "configurable");
    for file in [magento.replace("special_price", "weight"), magento] {
        assert_eq!(summary(&valid(file, &mapped(&[]))), ["Tote|A|32.00|4"]);
    }
    assert_eq!(
        read("name,price,qty,product_online,product_type\nDrive,90,4,1,External drives").offers.len(),
        1
    );
}

#[test]
fn magentos_paths_give_a_category_and_tags_without_the_root() {
    let names = |file: String| {
        let details = valid(file, &mapped(&[])).offers.remove(0).details;
        [vec![details.category_name], details.tags].concat().join("|")
    };
    let paths = "Default Category/Gear,Default Category/Gear/Bags";
    assert_eq!(names(format!("sku,name,price,qty,categories\nA,Tote,5,1,\"{paths}\"")), "Gear|Bags");
    for (cell, expected) in [
        (paths, "Gear|Bags"),
        ("Default Category/Gear/Bags, Default Category/Sale,Default Category", "Gear|Bags|Sale"),
        ("My Store,My Store/Gear", "Gear"),
        (r"Default Category/Audio\/Video/Cables\, plugs", "Audio/Video|Cables, plugs"),
        ("Default Category", "Uncategorized"),
        ("Bags", "Bags"),
    ] {
        assert_eq!(names(magento(&[&format!("categories={cell}")])), expected);
    }
}
