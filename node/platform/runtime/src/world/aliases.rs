//! Follows chains of CNAME records.

use std::io;

use super::{NameRecord, Names};

/// Follows a chain of CNAME records until `recognize` accepts a target. Returns `None` if the chain ends before.
pub async fn follow_aliases<T>(
    names: &dyn Names,
    mut name: String,
    recognize: impl Fn(&str) -> Option<T>,
) -> io::Result<Option<T>> {
    for _ in 0..HOPS_MAX {
        let Some(target) = names.targets(&name, NameRecord::Cname).await?.pop() else { break };
        if let Some(found) = recognize(&target) {
            return Ok(Some(found));
        }
        name = target;
    }
    Ok(None)
}

const HOPS_MAX: usize = 8;
