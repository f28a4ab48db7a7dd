//! Passwords and session tokens.

pub mod jwt;
pub mod passwords;
pub mod session_cache;
pub mod token;
