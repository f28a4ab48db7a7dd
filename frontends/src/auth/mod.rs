//! Passwords and session tokens.

mod courtesy;
pub mod jwt;
pub mod key_cache;
pub mod passwords;
pub mod session_cache;
pub mod token;
