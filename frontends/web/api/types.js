// The parts of /openapi.json that several views share.

/**
 * @typedef {{thumbs_up: number, thumbs_down: number}} Votes
 * @typedef {Votes & {display_name: string, items_sold: number}} Rating
 * @typedef {{item_id: string, name: string, title?: string, image_url?: string}} Product
 * @typedef {Product & {price: string, quantity: number}} Line
 * @typedef {{sku?: string, description?: string, tags?: string[], category_name?: string}} Details
 * @typedef {{seller_id: number, category: number, keywords: string[], condition: string}} Listing
 * @typedef {Line & Votes & Details & Listing} Item
 * @typedef {{category: number, name: string}} Category
 * @typedef {{lines: (Line & {available: number, condition?: string})[], total: string, saved_version: number, quote: string}} Cart
 * @typedef {Partial<Record<"name" | "street" | "city" | "postal_code" | "region" | "country" | "contact", string>>} Address
 * @typedef {"paid" | "shipped" | "cancelled" | "refunded"} Status
 * @typedef {Line & {sku?: string, status?: Status, tracking?: string, refund_pending?: boolean}} OrderLine
 * @typedef {{purchase_id: string, at: string, ship_to?: Address}} Order
 * @typedef {Order & {lines: OrderLine[], total: string, refunded?: string, details_recorded?: boolean}} Purchase
 * @typedef {Order & OrderLine & {buyer_name: string}} Sale
 * @typedef {{type: `sale.${Status}`, purchase_id: string}} SaleEvent
 */

export {};
