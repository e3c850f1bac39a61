//! The names of files, which say whose they are, so that they can be deleted unread.

use std::fmt;

use graticule_node_policy::policy::{Life, Tenant, TenantId};

use crate::Day;

/// A tenant in one of its lives.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    pub id: TenantId,
    pub life: Life,
}

/// A name such as `acme+first+2026-12-30+0.calls`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileName {
    pub owner: Owner,
    pub day: Day,
    pub part: Part,
}

/// One of the files of a day.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Totals,
    /// The segment with this number.
    Calls(u32),
    /// The index of that segment.
    Index(u32),
}

impl Owner {
    pub fn of(tenant: &Tenant) -> Self {
        Self { id: tenant.id.clone(), life: tenant.life.clone() }
    }

    pub fn file(&self, day: Day, part: Part) -> FileName {
        FileName { owner: self.clone(), day, part }
    }
}

impl FileName {
    pub fn parse(text: &str) -> Option<Self> {
        let (stem, extension) = text.rsplit_once('.')?;
        let (id, life, day, part) = match (&stem.split('+').collect::<Vec<_>>()[..], extension) {
            (&[id, life, day], "totals") => (id, life, day, Part::Totals),
            (&[id, life, day, number], "calls") => (id, life, day, Part::Calls(number.parse().ok()?)),
            (&[id, life, day, number], "index") => (id, life, day, Part::Index(number.parse().ok()?)),
            _ => return None,
        };
        let owner = Owner { id: id.parse().ok()?, life: life.parse().ok()? };
        let name = Self { owner, day: Day::parse(day)?, part };
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}+{}", self.owner.id, self.owner.life, self.day)?;
        match self.part {
            Part::Totals => write!(f, ".totals"),
            Part::Calls(number) => write!(f, "+{number}.calls"),
            Part::Index(number) => write!(f, "+{number}.index"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_as_they_are_written_are_recognised() {
        for text in
            ["a.b+first+2026-12-30.totals", "a+0a.1+2026-12-30+7.calls", "a+first+2026-12-30+10.index"]
        {
            assert_eq!(FileName::parse(text).unwrap().to_string(), text);
        }
        for text in
            [".tmpAbc", "a+first+2026-12-30.calls", "a+first+2026-12-30+07.calls", "a+2026-12-30.totals"]
        {
            assert_eq!(FileName::parse(text), None, "{text}");
        }
    }
}
