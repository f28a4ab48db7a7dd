// The cluster file's `[shop]` settings, which the frontend writes into the page.

// Unit tests load the formatting modules without a page.
const dataset = globalThis.document?.documentElement.dataset ?? {};

export const publicCatalog = dataset.publicCatalog === "true";
export const feedbackNeedsPurchase = dataset.feedbackNeedsPurchase === "true";
/** An ISO 4217 code. */
export const currency = dataset.currency ?? "USD";
