//! The stored rows and their keys. The order of fields and variants is part of the disk format.

pub mod books;
pub mod details;
pub mod item;
pub mod keywords;
pub mod rating;
pub mod reservation;
