// The parts of /openapi.json that several views share.

/**
 * @typedef {{thumbs_up: number, thumbs_down: number}} Votes
 * @typedef {Votes & {display_name: string, items_sold: number}} Rating
 * @typedef {{item_id: string, name: string, price: string, quantity: number}} Line
 * @typedef {Line & Votes & {seller_id: number, category: number, keywords: string[], condition: string}} Item
 * @typedef {{lines: (Line & {available: number})[], total: string}} Cart
 * @typedef {{purchase_id: string, at: string, lines: Line[], total: string}} Purchase
 */

export {};
