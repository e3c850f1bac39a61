//! `graticule usage send`: exports usage records to a directory, and has a metering service bill each once.
//!
//! Services forget ids, so the directory remembers what was sent. An event that may have arrived is repeated only
//! while the service would notice. After that, it is held for the operator.

use std::collections::BTreeSet;

use graticule_node_base::utc::rfc_3339;
use graticule_node_runtime::world::World;
use serde::Serialize;

use super::export::{Export, Target};
use crate::output::{listed, print, print_error, print_json, table};
use crate::{Failure, display_path};

mod directory;
mod event;
mod journal;
mod options;
mod sender;
mod service;

use directory::{Backlog, SenderDirectory};
use event::Customers;
use journal::State;
pub(super) use options::SendOptions;
use sender::Sender;

#[derive(Default, Serialize)]
struct Report {
    export: Export,
    /// The number of events that the service has accepted in this run.
    sent: usize,
    /// The number of events that are neither sent nor skipped, including held ones.
    waiting: usize,
    held: Vec<HeldEvent>,
    /// The number of waiting events that may have arrived, and that a later run settles by itself.
    unconfirmed: usize,
    tenants_without_customer: BTreeSet<String>,
}

#[derive(Serialize)]
struct HeldEvent {
    id: String,
    reason: &'static str,
    customer: String,
    meter: String,
    value: u64,
    start: String,
    /// The earliest time at which an unconfirmed event may have arrived.
    since: Option<String>,
}

pub(super) async fn run(options: &SendOptions) -> Result<(), Failure> {
    let world = World::system();
    let sender = options.sender(&world)?;
    let customers = options.customers(&*world.disk)?;
    let mut directory = SenderDirectory::open(&*world.disk, &options.directory, options.to)?;
    directory.adopt_meters(&options.meters)?;
    if directory.last_run_s().is_none() && !options.restored {
        print_error(format_args!(
            "warning: {} is a new ledger; if you have one already, pass that directory in later runs",
            display_path(&options.directory)
        ));
    }
    if options.restored {
        print_error(
            "warning: the directory lacks what was exported after its backup; compare invoices with `graticule usage`",
        );
        directory.note_restore(world.clock.wall_s())?;
    }
    review_backlog(options, &sender, &customers, &mut directory).await?;
    directory.begin_run(world.clock.wall_s())?;

    let export = Export::run(Target::Days(&options.directory), None, &options.nodes).await?;
    let mut is_complete = export.print_problems();
    let mut report = Report { export, ..Report::default() };
    for day in directory.unsettled_days()? {
        let mut backlog = directory.backlog(&day, &options.meters, &customers)?;
        apply_decisions(options, &sender, &mut backlog)?;
        sender.deliver(&mut backlog.journal, &backlog.events).await?;
        is_complete &= directory.settle(&day, &backlog)?;
        report.add(&sender, backlog);
    }
    if options.nodes.json {
        print_json(&report)?;
    } else {
        report.print();
    }
    report.print_problems();
    if is_complete {
        return Ok(());
    }
    Err(Failure::with_cause(
        "some usage is not billed yet",
        "fix the errors above, if any, and run the command again",
    ))
}

/// Examines what earlier runs have left. The directory may come from a backup, since which that has been sent.
async fn review_backlog(
    options: &SendOptions,
    sender: &Sender,
    customers: &Customers,
    directory: &mut SenderDirectory<'_>,
) -> Result<(), Failure> {
    let is_stale = directory.last_run_s().is_some_and(|time_s| sender.may_have_forgotten(time_s));
    let mut unknown: Vec<_> = options.skip.iter().chain(&options.resend).collect();
    unknown.retain(|name| ![UNCONFIRMED, STALE].contains(&name.as_str()));
    for day in directory.unsettled_days()? {
        let mut backlog = directory.backlog(&day, &options.meters, customers)?;
        unknown.retain(|id| !backlog.ids.contains(*id));
        backlog.change(State::Stale, |_, state| is_stale && state == State::Unsent)?;
        sender.reconcile(&mut backlog.journal, &backlog.events).await?;
    }
    if unknown.is_empty() {
        return Ok(());
    }
    let expected = "--skip and --resend expect `unconfirmed`, `stale` or the ids of waiting events";
    Err(Failure::with_cause(listed(&unknown), expected))
}

/// Applies `--skip` and `--resend`. An id takes precedence over a reason.
fn apply_decisions(options: &SendOptions, sender: &Sender, backlog: &mut Backlog) -> Result<(), Failure> {
    let has = |list: &[String], name: &str| list.iter().any(|other| other == name);
    let SendOptions { skip, resend, .. } = options;
    backlog.change(State::Skipped, |id, state| {
        has(skip, id)
            || !has(resend, id) && hold_reason(sender, state).is_some_and(|reason| has(skip, reason))
    })?;
    backlog.change(State::Unsent, |id, state| {
        hold_reason(sender, state).is_some_and(|reason| has(resend, id) || has(resend, reason))
    })
}

/// Returns why only the operator can say whether to send an event.
fn hold_reason(sender: &Sender, state: State) -> Option<&'static str> {
    match state {
        State::Unconfirmed { since_s } => sender.may_have_forgotten(since_s).then_some(UNCONFIRMED),
        State::Stale => Some(STALE),
        State::Unsent | State::Sent | State::Skipped => None,
    }
}

impl Report {
    fn add(&mut self, sender: &Sender, backlog: Backlog) {
        self.sent += backlog.count(|state| state == State::Sent);
        self.waiting += backlog.count(|state| !state.is_final());
        self.unconfirmed += backlog.count(|state| {
            matches!(state, State::Unconfirmed { .. }) && hold_reason(sender, state).is_none()
        });
        self.tenants_without_customer.extend(backlog.without_customer);
        let held = backlog.events.into_iter().filter_map(|event| {
            let state = backlog.journal.state(&event.id);
            Some(HeldEvent {
                reason: hold_reason(sender, state)?,
                id: event.id,
                customer: event.customer,
                meter: event.meter,
                value: event.value,
                start: rfc_3339(event.start_s),
                since: match state {
                    State::Unconfirmed { since_s } => Some(rfc_3339(since_s)),
                    _ => None,
                },
            })
        });
        self.held.extend(held);
        // The few unconfirmed events need a decision each, so stale ones must not displace them.
        self.held.sort_by_key(|event| event.since.is_none());
        self.held.truncate(LISTED_EVENTS_MAX);
    }

    fn print(&self) {
        let Self { export, sent, waiting, held, .. } = self;
        print(format_args!("records exported: {}; events sent: {sent}; waiting: {waiting}", export.exported));
        let row = |HeldEvent { id, reason, customer, meter, value, start, since }: &HeldEvent| {
            let since = since.as_deref().unwrap_or("-");
            [id.as_str(), reason, customer, meter, &value.to_string(), start, since]
                .map(str::to_owned)
                .to_vec()
        };
        if !held.is_empty() {
            let headings =
                ["HELD EVENT", "REASON", "CUSTOMER", "METER", "VALUE", "START", "UNCONFIRMED SINCE"];
            print(format_args!("\n{}", table(&headings, &held.iter().map(row).collect::<Vec<_>>())));
        }
    }

    fn print_problems(&self) {
        if !self.held.is_empty() {
            print_error(
                "error: the service may have the held events, and would no longer notice duplicates; look for them \
                 there, and pass their ids or their reason to --skip or --resend; `--resend stale` is safe unless the \
                 directory comes from a backup",
            );
        }
        if self.unconfirmed > 0 {
            print_error(format_args!(
                "error: events without a receipt from the service: {}; a later run repeats them, with Lago only if it \
                 still lacks them after 10 minutes",
                self.unconfirmed
            ));
        }
        if !self.tenants_without_customer.is_empty() {
            let tenants = listed(&self.tenants_without_customer.iter().collect::<Vec<_>>());
            print_error(format_args!(
                "error: --customers lacks {tenants}; add the service's id, or null to bill nothing"
            ));
        }
    }
}

const UNCONFIRMED: &str = "unconfirmed";
const STALE: &str = "stale";
const LISTED_EVENTS_MAX: usize = 1_000;
