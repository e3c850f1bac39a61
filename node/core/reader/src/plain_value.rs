//! The values of plain keys without their types, for code that treats all keys of a table alike.

use std::time::Duration;

/// The value of a key, which needs no other key to be understood.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::From)]
pub enum PlainValue {
    Unset,
    #[from]
    Flag(bool),
    #[from(u8, u16, u32, u64)]
    Number(u64),
    #[from]
    Duration(Duration),
    #[from(String, Box<str>, &'static str)]
    Text(String),
}

impl<T: Into<Self>> From<Option<T>> for PlainValue {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Unset, Into::into)
    }
}

/// A key of a table that has been read.
#[derive(Debug, Clone)]
pub struct PlainKey {
    pub name: &'static str,
    pub value: PlainValue,
    pub default: PlainValue,
}

impl PlainKey {
    /// Returns whether its value differs from the default.
    pub fn is_set(&self) -> bool {
        self.value != self.default
    }
}
