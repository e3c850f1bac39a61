//! An audit as text for a terminal.

use std::fmt;

use super::Audit;
use super::table::grouped;

impl fmt::Display for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "tenant   {}", self.tenant)?;
        writeln!(f, "period   {}", self.period)?;
        writeln!(f, "mesh     {}", escaped(self.mesh.as_deref().unwrap_or("unknown")))?;
        writeln!(f, "verdict  {}\n\n{}\n{}", self.verdict.name(), self.explanation(), self.protection())?;
        for finding in &self.findings {
            let node =
                finding.node.as_ref().map(|node| format!(", node {}", escaped(node))).unwrap_or_default();
            writeln!(
                f,
                "\n{}{node}, {}\n  {}",
                finding.kind.title(),
                finding.period(),
                escaped(&finding.text)
            )?;
        }
        if !self.regions.is_empty() {
            writeln!(f)?;
            self.write_table(f)?;
        }
        if !self.recipients.is_empty() {
            writeln!(f, "\nProviders, logs, traces and keys:")?;
        }
        for recipient in &self.recipients {
            let (event, count) = (escaped(&recipient.event.to_string()), grouped(recipient.count));
            let mark = if recipient.permitted { "" } else { ", not permitted" };
            writeln!(f, "  {}: {event} ({count}{mark})", escaped(&recipient.region))?;
        }
        for rules in &self.rules {
            writeln!(f, "\n{}:", rules.title())?;
            for sentence in &rules.sentences {
                writeln!(f, "  {}", escaped(sentence))?;
            }
        }
        writeln!(f, "\nThe evidence shows what nodes with these certificates have recorded.")?;
        self.limits.iter().try_for_each(|limit| writeln!(f, "  {limit}"))
    }
}

impl Audit {
    fn write_table(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const LEFT_ALIGNED: usize = 4;
        let columns = self.columns();
        let titles = ["region", "country", "may serve", "result", "nodes"].into_iter();
        let titles = titles.chain(columns.iter().map(|column| column.title));
        let mut lines: Vec<Vec<String>> = vec![titles.map(str::to_uppercase).collect()];
        for region in &self.regions {
            let texts = [region.region.as_str(), &region.country, region.may_serve(), self.result_of(region)];
            let counts = columns.iter().map(|column| region.cell(column));
            let counts =
                counts.map(|cell| if cell.is_violation { format!("!{}", cell.text) } else { cell.text });
            lines.push(
                texts
                    .into_iter()
                    .map(|text| escaped(text).chars().take(CELL_CHARS_MAX).collect())
                    .chain([region.nodes.len().to_string()])
                    .chain(counts)
                    .collect(),
            );
        }
        let width = |at: usize| lines.iter().map(|line| line[at].len()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..lines[0].len()).map(width).collect();
        for line in &lines {
            let cells = line.iter().zip(&widths).enumerate().map(|(at, (cell, &width))| {
                if at < LEFT_ALIGNED { format!("{cell:<width$}") } else { format!("{cell:>width$}") }
            });
            writeln!(f, "{}", cells.collect::<Vec<_>>().join("  "))?;
        }
        Ok(())
    }
}

/// Tenants and the operator choose names, which must neither control the auditor's terminal nor reverse its text.
fn escaped(text: &str) -> String {
    let is_directional = |found| matches!(found, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.replace(|found: char| found.is_control() || is_directional(found), "?")
}

/// Longer than any name of a region.
const CELL_CHARS_MAX: usize = 64;
