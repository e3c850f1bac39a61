//! The formats of an export file: how its lines are written, read back, and recognised as cut off.

use std::io;
use std::path::Path;

use graticule_node_api::{ModelUsage, Usage, UsageRecord};
use serde::Deserialize;

use super::{csv, models, tenant_label};

/// The format of an export file. All have one record on each line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    JsonLines,
    /// Has no columns for models.
    Csv,
    /// The records of models, in a file beside one of [`Csv`](Self::Csv).
    ModelCsv,
    /// [`Csv`](Self::Csv) with the plan after the id.
    PlanCsv,
    /// [`ModelCsv`](Self::ModelCsv) with the plan after the id.
    PlanModelCsv,
}

/// Requests, bytes up, bytes down and cache hits, followed by the [numbers](models::Numbers) of a model.
pub(super) type Amounts = [u64; 11];

/// The keys of a JSON record for its [`Amounts`].
pub(super) const AMOUNT_KEYS: [&str; 11] = [
    "requests",
    "bytes_up",
    "bytes_down",
    "cache_hits",
    "model_requests",
    "input_tokens",
    "cached_input_tokens",
    "cache_write_tokens",
    "output_tokens",
    "estimated_requests",
    "cost",
];

/// The parts of a JSON record that have amounts.
#[derive(Deserialize)]
struct Counted {
    #[serde(flatten)]
    usage: Usage,
    #[serde(flatten)]
    model: Option<ModelUsage>,
}

/// The part of a JSON record that identifies it.
#[derive(Deserialize)]
struct Identified<'a> {
    id: &'a str,
}

impl Format {
    /// Returns the format of a file that begins with these bytes, if they show it.
    pub(super) fn of_contents(start: &[u8]) -> Option<Self> {
        if start.starts_with(b"{") {
            Some(Self::JsonLines)
        } else if start.starts_with(PLAN_CSV_HEADER.as_bytes()) {
            Some(Self::PlanCsv)
        } else {
            start.starts_with(CSV_HEADER.as_bytes()).then_some(Self::Csv)
        }
    }

    /// Returns the format that the name of a file suggests.
    pub(super) fn of_name(path: &Path) -> Self {
        let is_csv = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("csv"));
        if is_csv { Self::Csv } else { Self::JsonLines }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::JsonLines => "JSON lines",
            Self::Csv => "CSV",
            Self::ModelCsv => "CSV of models",
            Self::PlanCsv => "CSV with plans",
            Self::PlanModelCsv => "CSV of models with plans",
        }
    }

    /// Returns the format of the second file, if this one has no columns for models.
    pub(super) fn for_models(self) -> Option<Self> {
        match self {
            Self::Csv => Some(Self::ModelCsv),
            Self::PlanCsv => Some(Self::PlanModelCsv),
            Self::JsonLines | Self::ModelCsv | Self::PlanModelCsv => None,
        }
    }

    /// Returns whether a file of this format will do where `required` was asked for.
    pub(super) fn satisfies(self, required: Self) -> bool {
        self == required || (self, required) == (Self::PlanCsv, Self::Csv)
    }

    fn has_plan_column(self) -> bool {
        matches!(self, Self::PlanCsv | Self::PlanModelCsv)
    }

    /// Returns the line that precedes the records, without its line end.
    pub(super) fn header(self) -> Option<&'static str> {
        match self {
            Self::JsonLines => None,
            Self::Csv => Some(CSV_HEADER),
            Self::ModelCsv => Some(MODEL_CSV_HEADER),
            Self::PlanCsv => Some(PLAN_CSV_HEADER),
            Self::PlanModelCsv => Some(PLAN_MODEL_CSV_HEADER),
        }
    }

    pub(super) fn line_end(self) -> &'static str {
        match self {
            Self::JsonLines => "\n",
            _ => csv::LINE_END,
        }
    }

    /// Returns the line of a record, with its line end. Fails if the next export could not read that line.
    pub(super) fn line(self, record: &UsageRecord) -> io::Result<String> {
        match self {
            Self::JsonLines => Ok(serde_json::to_string(record)? + self.line_end()),
            Self::Csv | Self::ModelCsv | Self::PlanCsv | Self::PlanModelCsv => {
                let UsageRecord { id, start, end, node, region, usage, model, .. } = record;
                let consumer = usage.consumer.as_deref().unwrap_or_default();
                let fields = match model {
                    Some(model) => models::fields(model),
                    None => request_amounts(usage)[..3].iter().map(ToString::to_string).collect(),
                };
                let tenant = tenant_label(&usage.tenant, usage.life.as_deref());
                let mut row = vec![id.as_str(), node, region, &tenant, consumer];
                if self.has_plan_column() {
                    row.insert(1, usage.plan.as_deref().unwrap_or_default());
                }
                row.extend(fields.iter().chain([start, end]).map(String::as_str));
                let line = csv::row(&row);
                if self.read_csv(line.as_bytes()).is_none() {
                    let id = id.escape_debug();
                    return Err(io::Error::other(format!(
                        "record {id} has an invalid id, name or time, and can only be exported as JSON lines"
                    )));
                }
                Ok(line)
            }
        }
    }

    /// Reads the line with this number, counted from 1, with or without its line end. Returns the id of its record,
    /// or `None` for the header. The error is a column.
    pub(super) fn id(self, line: &[u8], number: u64) -> Result<Option<&str>, usize> {
        match self {
            _ if number > 1 && line.trim_ascii().is_empty() => Ok(None),
            Self::JsonLines => serde_json::from_slice::<Identified<'_>>(line)
                .map(|record| Some(record.id))
                .map_err(|error| error.column()),
            _ if number > 1 => self.read_csv(line).map(|(id, _)| Some(id)).ok_or(1),
            _ if self.header().is_some_and(|header| without_line_end(line) == header.as_bytes()) => Ok(None),
            _ => Err(1),
        }
    }

    /// Returns the amounts of the record in a line, if they can be read.
    pub(super) fn amounts(self, line: &[u8]) -> Option<Amounts> {
        match self {
            Self::JsonLines => serde_json::from_slice::<Counted>(line)
                .ok()
                .map(|record| amounts(&record.usage, record.model.as_ref())),
            _ => self.read_csv(line).map(|(_, amounts)| amounts),
        }
    }

    /// Returns whether `text` can be the beginning of the line with this number, and of no more than that line.
    pub(super) fn can_begin(self, text: &[u8], number: u64) -> bool {
        // What follows the zeros of a power failure can begin anywhere in a line.
        let start = text.split(|byte| *byte == 0).next().unwrap_or_default();
        match self {
            Self::JsonLines => {
                (text.starts_with(JSON_START) || JSON_START.starts_with(text))
                    && serde_json::from_slice::<Identified<'_>>(start)
                        .err()
                        .is_none_or(|error| error.is_eof())
            }
            _ if number > 1 => {
                text.iter().take(ID_DIGITS).all(u8::is_ascii_hexdigit)
                    && text.get(ID_DIGITS).is_none_or(|byte| *byte == b',')
                    && (self.read_csv(start).is_some() || self.is_unfinished_row(start))
            }
            _ => self.header().is_some_and(|header| header.as_bytes().starts_with(without_line_end(text))),
        }
    }

    /// Returns whether a row ends before its last column, or within the time there.
    fn is_unfinished_row(self, row: &[u8]) -> bool {
        let row = String::from_utf8_lossy(row);
        let columns = self.header().map_or(0, |header| csv::fields(header).count());
        let rest: Vec<_> = csv::fields(&row).skip(columns.saturating_sub(1)).collect();
        let shape = rest.join(",").replace(|letter: char| letter.is_ascii_digit(), "0");
        "0000-00-00T00:00:00".starts_with(&shape)
    }

    /// Returns the id and the amounts of a complete row.
    fn read_csv(self, line: &[u8]) -> Option<(&str, Amounts)> {
        let row = std::str::from_utf8(without_line_end(line)).ok()?;
        let mut fields = csv::fields(row);
        let id = fields.next()?;
        let fields: Vec<_> = fields.skip(self.has_plan_column().into()).collect();
        let [_, _, _, _, ref counted @ .., _, end] = fields[..] else { return None };
        let is_id = id.len() == ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        // The zeros that a power failure leaves can join the parts of two rows.
        if !is_id || !end.ends_with('Z') || row.contains(['\0', '\n']) {
            return None;
        }
        let amounts = match (self, counted) {
            // There is no column for cache hits, so a row never lacks any.
            (Self::Csv | Self::PlanCsv, [requests, up, down]) => {
                joined([requests.parse().ok()?, up.parse().ok()?, down.parse().ok()?, u64::MAX], [0; 7])
            }
            (Self::ModelCsv | Self::PlanModelCsv, [_, _, numbers @ ..]) => {
                joined([0; 4], models::read_numbers(numbers)?)
            }
            _ => return None,
        };
        Some((id, amounts))
    }
}

pub(super) fn amounts(usage: &Usage, model: Option<&ModelUsage>) -> Amounts {
    joined(request_amounts(usage), model.map_or_default(models::numbers))
}

pub(super) fn request_amounts(usage: &Usage) -> [u64; 4] {
    [usage.requests, usage.bytes_up, usage.bytes_down, usage.cache_hits]
}

fn joined(requests: [u64; 4], model: models::Numbers) -> Amounts {
    std::array::from_fn(|at| if at < requests.len() { requests[at] } else { model[at - requests.len()] })
}

fn without_line_end(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

pub(super) const ID_DIGITS: usize = 32;
/// The last column is a time, whose `Z` shows that a row is complete. A number that is cut off would look valid.
const CSV_HEADER: &str = "id,node,region,tenant,consumer,requests,bytes_up,bytes_down,start,end";
const MODEL_CSV_HEADER: &str = "id,node,region,tenant,consumer,provider,model,model_requests,input_tokens,\
                                cached_input_tokens,cache_write_tokens,output_tokens,estimated_requests,cost,start,end";
const PLAN_CSV_HEADER: &str = "id,plan,node,region,tenant,consumer,requests,bytes_up,bytes_down,start,end";
const PLAN_MODEL_CSV_HEADER: &str = "id,plan,node,region,tenant,consumer,provider,model,model_requests,input_tokens,\
                                     cached_input_tokens,cache_write_tokens,output_tokens,estimated_requests,cost,start,end";
const JSON_START: &[u8] = b"{\"id\":\"";

#[cfg(test)]
mod tests {
    use super::*;

    fn record(consumer: &str) -> UsageRecord {
        UsageRecord {
            id: "5f0c1be27a9d4e03b6a1c47d90e8f312".into(),
            start: "2026-12-25T18:00:00Z".into(),
            end: "2026-12-25T19:00:00Z".into(),
            node: "eu-central-1".into(),
            region: "eu-central".into(),
            usage: Usage {
                tenant: "acme".into(),
                life: None,
                plan: None,
                consumer: Some(consumer.into()),
                requests: 5_210,
                bytes_up: 48_113,
                bytes_down: 9_921_740,
                cache_hits: 0,
            },
            model: None,
            free: false,
        }
    }

    #[test]
    fn csv_is_as_in_the_documentation() {
        let text = format!("{CSV_HEADER}\n{}", Format::Csv.line(&record("mobile-app")).unwrap());
        let guide = include_str!("../../../../docs/guides/usage.md");
        assert!(guide.contains(&text.replace('\r', "")), "{text}");
    }

    #[test]
    fn both_formats_name_the_life_of_a_successor() {
        let mut record = record("app");
        record.usage.life = Some("2".into());
        assert!(Format::Csv.line(&record).unwrap().contains(",acme@2,app,"));
        assert!(Format::JsonLines.line(&record).unwrap().contains(r#""tenant":"acme","life":"2","#));
    }

    #[test]
    fn id_and_amounts_are_read_back() {
        for format in [Format::JsonLines, Format::Csv] {
            for record in ["app", "-a1", "=sum(1,\"2\")", "\r=1"].map(record) {
                let line = format.line(&record).unwrap();
                assert_eq!(format.id(line.as_bytes(), 2), Ok(Some(record.id.as_str())));
                assert_eq!(format.amounts(line.as_bytes()).unwrap()[..3], [5_210, 48_113, 9_921_740]);
            }
        }
    }

    #[test]
    fn record_that_could_not_be_read_back_is_not_written() {
        for record in [record("a\nb"), UsageRecord { id: "a".into(), ..record("app") }] {
            let error = Format::Csv.line(&record).unwrap_err();
            assert!(error.to_string().contains("can only be exported as JSON lines"), "{error}");
        }
    }

    #[test]
    fn damaged_row_is_not_a_record() {
        let line = Format::Csv.line(&record("app")).unwrap();
        for (old, new) in [("app", "\0\0\0"), ("app", "\"app"), ("app", "a,b"), ("5210", "5e3"), ("Z", "")] {
            assert_eq!(Format::Csv.id(line.replace(old, new).as_bytes(), 2), Err(1), "{new}");
        }
    }
}
