//! The REST contract, checked against real processes: database nodes, frontends, a financial service.

mod accounts;
mod bad_input;
mod buying;
mod described;
mod greed;
mod items;
mod keys;
mod outages;
mod overload;
mod security;
mod server;
mod shop;
mod standards;
