//! The rows in a bundle of figures, and their encoding: each key and each value follows its length in four bytes.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use graticule_node_archive::{Bundle, DataClass, Section, TenantLife};

/// An empty value deletes the row of an earlier bundle.
pub type Rows = BTreeMap<String, Vec<u8>>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table {
    /// These rows survive an erasure.
    pub common: Rows,
    pub tenants: BTreeMap<TenantLife, Rows>,
}

impl Table {
    pub fn insert(&mut self, tenant: TenantLife, key: String, value: Vec<u8>) {
        self.tenants.entry(tenant).or_default().insert(key, value);
    }

    pub fn is_empty(&self) -> bool {
        self.common.is_empty() && self.tenants.is_empty()
    }

    /// Keeps the rows for which `keep` accepts the tenant, the key and the value. Returns whether there were others.
    pub fn retain(&mut self, keep: impl Fn(Option<&TenantLife>, &str, &[u8]) -> bool) -> bool {
        let mut has_changed = false;
        let tenants = self.tenants.iter_mut().map(|(tenant, rows)| (Some(tenant), rows));
        for (tenant, rows) in tenants.chain([(None, &mut self.common)]) {
            let before = rows.len();
            rows.retain(|key, value| keep(tenant, key, value));
            has_changed |= rows.len() < before;
        }
        self.tenants.retain(|_, rows| !rows.is_empty());
        has_changed
    }

    /// Merges bundles, the oldest first.
    pub(super) fn decode(bundles: impl IntoIterator<Item = Bundle>) -> io::Result<Self> {
        let mut table = Self::default();
        for Bundle { common, sections } in bundles {
            decode_rows(&common, &mut table.common)?;
            for section in sections {
                decode_rows(&section.contents, table.tenants.entry(section.tenant).or_default())?;
            }
        }
        Ok(table)
    }

    pub(super) fn encode(self, class: DataClass) -> Bundle {
        let section = |(tenant, rows)| Section { tenant, class, contents: encode_rows(&rows) };
        Bundle {
            common: encode_rows(&self.common),
            sections: self.tenants.into_iter().map(section).collect(),
        }
    }
}

pub(super) fn decode_rows(mut bytes: &[u8], rows: &mut Rows) -> io::Result<()> {
    fn take<'b>(bytes: &mut &'b [u8]) -> Option<&'b [u8]> {
        let (length, rest) = bytes.split_first_chunk()?;
        let (field, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        *bytes = rest;
        Some(field)
    }
    while !bytes.is_empty() {
        let row = take(&mut bytes).and_then(|key| str::from_utf8(key).ok()).zip(take(&mut bytes));
        let (key, value) =
            row.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "a bundle has invalid rows"))?;
        rows.insert(key.to_owned(), value.to_vec());
    }
    Ok(())
}

fn encode_rows(rows: &Rows) -> Vec<u8> {
    let mut bytes = Vec::new();
    for field in rows.iter().flat_map(|(key, value)| [key.as_bytes(), value.as_slice()]) {
        bytes.extend((field.len() as u32).to_le_bytes());
        bytes.extend(field);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(rows: &[(&str, &str)]) -> Table {
        let common: Rows = rows.iter().map(|&(key, value)| (key.to_owned(), value.into())).collect();
        Table { tenants: [(TenantLife::parse("acme+first").unwrap(), common.clone())].into(), common }
    }

    #[test]
    fn later_rows_replace_earlier_ones() {
        let tables = [table(&[("a", "1"), ("b", "1")]), table(&[("b", "2"), ("c", "")])];
        let merged = Table::decode(tables.map(|table| table.encode(DataClass::Anywhere))).unwrap();
        assert_eq!(merged, table(&[("a", "1"), ("b", "2"), ("c", "")]));
    }

    #[test]
    fn truncated_row_is_refused() {
        let bytes = encode_rows(&table(&[("key", "value")]).common);
        assert!((1..bytes.len()).all(|length| decode_rows(&bytes[..length], &mut Rows::new()).is_err()));
    }
}
