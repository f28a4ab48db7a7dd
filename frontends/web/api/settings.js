// The cluster file's `[shop]` settings, which the frontend writes into the page.

const { dataset } = document.documentElement;

export const publicCatalog = dataset.publicCatalog === "true";
export const feedbackNeedsPurchase = dataset.feedbackNeedsPurchase === "true";
