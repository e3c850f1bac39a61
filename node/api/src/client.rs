//! Creates the calls of the admin API. Most functions come from the table of routes; those here differ from its types.

pub use crate::call::{Call, ClientError, Method};
use crate::discovery::{Demand, DemandQuery};
use crate::fleet::WatchQuery;
use crate::history::{ChangeQuery, Committed, History, HistoryQuery, NewChange, NewHistory, SignedDocument};
use crate::routes::Route;
pub use crate::routes::calls::*;
use crate::snapshots::{FoundQuery, NewRestore, SnapshotQuery};
use crate::types::Ready;

/// Gets whether load balancers should send requests to the node.
pub fn ready() -> Call<Ready> {
    Route::Ready.call().accepting_503()
}

/// Returns the demand for a pool in the called node's region. [`demand_with`] takes all parameters.
pub fn demand(query: &DemandQuery) -> Call<Demand> {
    Route::Demand.call().with_query(query)
}

/// Returns the path and query for watching lists. The response is a stream of events, each of which is
/// parsed by [`ListUpdate::read`](crate::ListUpdate::read).
pub fn watch_path(query: &WatchQuery) -> String {
    Route::Watch.call::<()>().with_query(query).path().to_owned()
}

/// Gets the history of the fleet's documents.
pub fn history() -> Call<History> {
    Route::History.call()
}

/// Like [`history`], but fails unless the leader confirms that the called node has all changes.
pub fn confirmed_history() -> Call<History> {
    history().with_query(&HistoryQuery { confirmed: true })
}

/// Begins the history of a fleet.
pub fn found_history(history: &NewHistory) -> Call<Committed> {
    Route::HistoryFound.call().with_body(history)
}

/// Like [`found_history`], in place of a lost history. Every tenant that is created later gets a life of its own.
pub fn rebuild_history(history: &NewHistory) -> Call<Committed> {
    found_history(history).with_query(&FoundQuery { rebuild: true })
}

/// Continues the history with the called node as the only voter. `proof` is an empty document with the path
/// `recovery`, whose version is the new number of recoveries. [`order_recovery`] also identifies the recovery.
pub fn recover_history(proof: &SignedDocument) -> Call<Committed> {
    Route::HistoryRecover.call().with_body(proof)
}

/// Gets a snapshot. Only errors are JSON, so do not [read](Call::read) a successful response.
pub fn snapshot(query: &SnapshotQuery) -> Call<()> {
    Route::HistorySnapshot.call().with_query(query)
}

/// Restores a snapshot in a fleet without history. `file` is empty for one from the archive.
pub fn restore_snapshot(restore: &NewRestore, file: &[u8]) -> Call<Committed> {
    let call = Route::HistoryRestore.call().with_body(restore);
    if file.is_empty() { call } else { call.with_file(file) }
}

/// Publishes signed documents.
pub fn change_documents(change: &NewChange) -> Call<Committed> {
    Route::HistoryChanges.call().with_body(change)
}

/// Like [`change_documents`], without the checks of moves and primaries.
pub fn force_documents(change: &NewChange) -> Call<Committed> {
    change_documents(change).with_query(&ChangeQuery { force: true })
}

/// Gets the called node's metrics. Only errors are JSON, so do not [read](Call::read) a successful response.
pub fn metrics() -> Call<()> {
    Route::Metrics.call()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DrainQuery, RenewQuery, WhyQuery};

    fn query() -> WhyQuery {
        WhyQuery {
            tenant: "acme".into(),
            ip: "2001:db8::1".parse().ok(),
            path: Some("/a b&c".into()),
            ..WhyQuery::default()
        }
    }

    #[test]
    fn query_is_escaped_and_omits_missing_fields() {
        assert_eq!(why(&query()).path(), "/v1/why?ip=2001%3Adb8%3A%3A1&path=%2Fa%20b%26c&tenant=acme");
    }

    #[test]
    fn query_keeps_values_that_are_no_strings() {
        let query = RenewQuery { host: "a".into(), revoke: true };
        assert_eq!(renew_domain(&query).path(), "/v1/domains/renew?host=a&revoke=true");
    }

    #[test]
    fn only_calls_that_change_something_use_post() {
        let query = DrainQuery { node: "eu-1".parse().ok(), region: None };
        assert_eq!((drain(&query).method(), drain(&query).path()), (Method::Post, "/v1/drain?node=eu-1"));
        assert_eq!(undrain(&DrainQuery::default()).path(), "/v1/undrain?");
        assert_eq!((why(&self::query()).method(), nodes().method()), (Method::Get, Method::Get));
    }

    #[test]
    fn variants_of_a_call_add_their_flag() {
        let new = NewChange { note: String::new(), now: false, revisions: Vec::new() };
        let forced = force_documents(&new).without_waiting();
        assert_eq!(
            (forced.method(), forced.path()),
            (Method::Post, "/v1/history/changes?force=true&no_wait")
        );
        assert_eq!(forced.body(), change_documents(&new).body());
        assert_eq!(
            (history().path(), confirmed_history().path()),
            ("/v1/history", "/v1/history?confirmed=true")
        );
    }

    #[test]
    fn not_ready_is_not_an_error() {
        let body = br#"{"ready":false,"reasons":["draining"]}"#;
        let answer = ready().read(503, body).unwrap();
        assert_eq!(answer, Ready { ready: false, reasons: vec!["draining".into()] });
        assert!(matches!(health().read(503, body), Err(ClientError::Status(503))));
    }

    #[test]
    fn problem_is_displayed_with_title_and_detail() {
        let body = br#"{"type":"urn:x","title":"Unknown tenant","status":404,"detail":"no tenant `x`"}"#;
        let error = why(&query()).read(404, body).unwrap_err();
        assert_eq!(error.to_string(), "Unknown tenant: no tenant `x`");
    }

    #[test]
    fn response_of_another_form_is_an_error() {
        assert!(matches!(nodes().read(200, b"{}"), Err(ClientError::Malformed(_))));
        assert!(matches!(nodes().read(500, b"<html>"), Err(ClientError::Status(500))));
    }
}
