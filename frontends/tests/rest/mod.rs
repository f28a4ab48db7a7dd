//! The REST contract, checked against real processes: database nodes, frontends, a financial service.

mod accounts;
mod bad_input;
mod bought;
mod buying;
mod checkout;
mod events;
mod fairness;
mod items;
mod keys;
mod openapi;
mod orders;
mod outages;
mod overload;
mod security;
mod server;
mod shop;
mod standards;
