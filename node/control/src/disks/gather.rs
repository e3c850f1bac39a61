//! Completes a fleet-wide query of usage or calls: adds the archived data of departed disks to the replies of live nodes, and
//! reports the gaps for which no data is left.
//!
//! Each reply names its disk, and the node that asks takes each disk once. So nodes need not agree on who has departed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_api::{Gap, GapCause, Problem};
use graticule_node_archive::TenantLife;
use graticule_node_consensus::history::{Contents, DocumentPath};
use graticule_node_data::DiskId;
use graticule_node_policy::document::written_life;
use graticule_node_policy::policy::{Policy, Tenant};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout, timeout_at};

use super::copies::rank;
use super::list::{Event, Loss, tenant_fingerprint};
use super::{ArchiveUse, Checkpoint, DiskList, DiskRecord, Disks, Figures, Span};
use crate::peer_calls::{Answers, CallError, LargeJson};
use crate::problems::panicked;

/// The reply to a query for one disk: its usage or calls, with the id of the disk that they come from.
#[derive(Debug, Serialize, Deserialize)]
pub struct Part<T> {
    #[serde(flatten)]
    figures: T,
    source: Source,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Source {
    disk: DiskId,
    /// The digest of the list at the node that replies.
    list: u64,
    /// For a departed disk, how far it is archived.
    checkpoint: Option<Checkpoint>,
}

/// What a query asks for: the kind of data, the period and the tenant. It decides which disks and gaps are relevant.
#[derive(Debug, Clone)]
pub struct Subject {
    figures: Figures,
    span: Span,
    /// `None` for all tenants.
    tenant: Option<TenantLife>,
    fingerprint: Option<u64>,
    /// The regions that the tenant permits now.
    regions: BTreeSet<RegionName>,
}

/// The result of a fleet-wide query: the data of each disk, and the gaps in it.
#[derive(Debug)]
pub struct Gathered<T> {
    /// One reply for each disk, so a name may repeat.
    pub answers: Answers<T>,
    pub gaps: Vec<Gap>,
}

impl Disks {
    /// Wraps figures of this node's own disk.
    pub async fn own_part<T>(self: &Arc<Self>, figures: T) -> Part<T> {
        self.archived_part(figures, self.own, None).await
    }

    /// Wraps figures from the archive, which were read after the checkpoint.
    pub async fn archived_part<T>(
        self: &Arc<Self>,
        figures: T,
        disk: DiskId,
        checkpoint: Option<Checkpoint>,
    ) -> Part<T> {
        // The digest tells the caller about new losses.
        self.refresh().await;
        Part { figures, source: Source { disk, list: self.published.load().digest, checkpoint } }
    }

    /// Adds the departed disks to the answers of nodes. `ask` gets the node to call, a disk, and the name of its node.
    pub async fn gather<T, F>(
        self: &Arc<Self>,
        subject: Subject,
        answers: Answers<LargeJson<Part<T>>>,
        ask: impl Fn(NodeName, DiskId, NodeName) -> F,
    ) -> Result<Gathered<T>, Problem>
    where
        T: DeserializeOwned + Send + 'static,
        F: Future<Output = Result<LargeJson<Part<T>>, CallError>>,
    {
        let parsing = self.background.run(move || answers.and_then(|json| json.parse()));
        let Answers { mut replies, mut missing } = parsing.await.map_err(|_| panicked())?;
        let sources: Vec<_> = replies.iter().map(|(node, part)| (node.clone(), part.source)).collect();
        self.catch_up(&sources).await;
        let list = self.list();
        let latest = list.latest();
        let present = present_disks(&latest, &sources, &missing);
        let deadline = Instant::now() + ARCHIVE_TIME_MAX;
        let mut readings = Vec::new();
        for (&disk, record) in &list.disks {
            if !present.contains(&disk) && subject.may_be_on(record) {
                let readers = if record.archive == ArchiveUse::None {
                    self.holders(&sources, &subject, disk, record)
                } else {
                    Vec::from_iter(self.reader(&list, &sources, record))
                };
                let asking: Vec<_> = readers
                    .into_iter()
                    .map(|reader| Box::pin(ask(reader, disk, record.node.clone())))
                    .collect();
                readings.push(async move { (disk, self.read(disk, asking, deadline).await) });
            }
        }
        let departed: Vec<_> = stream::iter(readings).buffered(CONCURRENT_DISKS_MAX).collect().await;
        let mut unsaved = BTreeMap::new();
        for (disk, part) in departed {
            let record = &list.disks[&disk];
            let cause = if part.is_some() { GapCause::LostDisk } else { unread_cause(record) };
            let checkpoint = part.as_ref().and_then(|part| part.source.checkpoint);
            unsaved.insert(disk, record.unsaved(checkpoint).map(|span| (cause, span)));
            replies.extend(part.map(|part| (record.node.clone(), part)));
        }
        missing.retain(|(node, error)| {
            let (CallError::Dead | CallError::Left, Some(disk)) = (error, latest.get(node)) else {
                return true;
            };
            let record = &list.disks[disk];
            // The node may have started again while cut off, so the end of its service does not count.
            let lacking = match unsaved.remove(disk) {
                Some(lacking) => lacking.map(|(_, span)| span.from_s),
                None => {
                    (record.archive == ArchiveUse::None || record.until_s.is_none()).then_some(record.since_s)
                }
            };
            lacking
                .is_some_and(|from_s| subject.part_of(&list, &record.region, Span::since(from_s)).is_some())
        });
        let unsaved: Vec<_> =
            unsaved.into_iter().filter_map(|(disk, lacking)| Some((disk, lacking?))).collect();
        // Reading the archive may have revealed further losses.
        let gaps = self.gaps(subject, &self.list(), unsaved).await.ok_or_else(panicked)?;
        let replies = replies.into_iter().map(|(node, part)| (node, part.figures)).collect();
        Ok(Gathered { answers: Answers { replies, missing }, gaps })
    }

    /// Returns what the figures of all live nodes lack, without reading the archive.
    pub async fn gaps_of_live(self: &Arc<Self>, subject: Subject) -> Result<Vec<Gap>, Problem> {
        self.refresh().await;
        let list = self.list();
        let view = Arc::clone(&self.peers.view.borrow());
        let latest = list.latest();
        let live: BTreeSet<_> = view.live().filter_map(|live| latest.get(&live.node).copied()).collect();
        let mut unsaved = Vec::new();
        for (disk, record) in &list.disks {
            if !live.contains(disk) && subject.may_be_on(record) {
                unsaved.push((*disk, (unread_cause(record), record.span())));
            }
        }
        self.gaps(subject, &list, unsaved).await.ok_or_else(panicked)
    }

    /// Returns what the archive lacks of one disk within a span.
    pub fn gap_of_archived(&self, disk: DiskId, checkpoint: Option<Checkpoint>, span: Span) -> Option<Gap> {
        let list = self.list();
        let record = list.disks.get(&disk)?;
        let span = record.unsaved(checkpoint)?.intersection(span)?;
        Some(record.gap(disk, GapCause::LostDisk, Span { until_s: span.until_s.min(self.now_s()), ..span }))
    }

    /// Copies the lists of some nodes whose digests differ from this node's.
    async fn catch_up(self: &Arc<Self>, sources: &[(NodeName, Source)]) {
        let mut digests = BTreeSet::from([self.published.load().digest]);
        let mut pulls = Vec::new();
        for (node, source) in sources {
            if *node != self.peers.node && pulls.len() < PULLS_MAX && digests.insert(source.list) {
                pulls.push(self.pull(node));
            }
        }
        // `Peers` logs the failures.
        join_all(pulls).await;
    }

    /// Selects a node that has just replied, and has the archive of a disk.
    fn reader(
        &self,
        list: &DiskList,
        sources: &[(NodeName, Source)],
        departed: &DiskRecord,
    ) -> Option<NodeName> {
        let live = sources.iter().filter_map(|(_, source)| list.disks.get(&source.disk));
        live.filter(|record| record.region == departed.region && record.archive != ArchiveUse::None)
            .max_by_key(|record| (record.archive == ArchiveUse::Read, record.node == self.peers.node))
            .map(|record| record.node.clone())
    }

    /// Returns the nodes that have just replied and may hold a copy of a disk for the subject, the most likely first.
    fn holders(
        &self,
        sources: &[(NodeName, Source)],
        subject: &Subject,
        disk: DiskId,
        departed: &DiskRecord,
    ) -> Vec<NodeName> {
        let view = Arc::clone(&self.peers.view.borrow());
        let mut nodes: Vec<_> = view.live().filter(|live| live.keeps_copies).collect();
        nodes.retain(|live| {
            (live.region == departed.region || subject.regions.contains(&live.region))
                && sources.iter().any(|(node, _)| *node == live.node)
        });
        nodes.sort_by_cached_key(|live| rank(disk, Some(&departed.region), &live.node, &live.region));
        nodes.into_iter().take(HOLDERS_ASKED_MAX).map(|live| live.node.clone()).collect()
    }

    /// Returns the first reply. The called nodes log why they have failed.
    async fn read<T: DeserializeOwned + Send + 'static>(
        &self,
        disk: DiskId,
        asking: Vec<impl Future<Output = Result<LargeJson<Part<T>>, CallError>>>,
        deadline: Instant,
    ) -> Option<Part<T>> {
        for asking in asking {
            if let Ok(json) = timeout_at(deadline, asking).await.ok()? {
                let part = self.background.run(move || json.parse()).await.ok()?.ok()?;
                return (part.source.disk == disk).then_some(part);
            }
        }
        None
    }

    async fn gaps(
        &self,
        mut subject: Subject,
        list: &Arc<DiskList>,
        unsaved: Vec<Unsaved>,
    ) -> Option<Vec<Gap>> {
        subject.span.until_s = subject.span.until_s.min(self.now_s());
        let find = |subject: Subject| {
            let list = Arc::clone(list);
            let unsaved = unsaved.clone();
            self.background.run(move || subject.gaps(&list, &unsaved))
        };
        let gaps = find(subject.clone()).await.ok()?;
        if gaps.is_empty() {
            return Some(gaps);
        }
        subject.span.from_s = subject.span.from_s.max(self.created_s(&subject).await.unwrap_or(0));
        find(subject).await.ok()
    }

    /// Returns when the tenant's present life was first published, if the history knows that. It may read the disk.
    async fn created_s(&self, subject: &Subject) -> Option<u64> {
        let history = self.history.as_ref()?;
        let TenantLife { id, life } = subject.tenant.as_ref()?;
        let path = DocumentPath::tenant(id);
        let catalogue = Arc::clone(&history.state().catalogue);
        let texts = timeout(TEXTS_TIME_MAX, history.texts(&catalogue, &path)).await.ok()?.ok()?;
        let is_of_life =
            |text: &Contents| written_life(&String::from_utf8_lossy(text)).unwrap_or_default() == *life;
        let first = texts.iter().find(|text| text.contents.as_ref().is_some_and(is_of_life))?;
        let origin = first.origin.as_ref()?;
        // The tenants of the first change were served from files before.
        (texts.first()?.version == 1 && origin.change > 1).then_some(origin.accepted_ms / 1_000)
    }
}

/// A disk, and what is missing of it.
type Unsaved = (DiskId, (GapCause, Span));

impl Subject {
    pub fn of_fleet(figures: Figures, span: Span) -> Self {
        Self { figures, span, tenant: None, fingerprint: None, regions: BTreeSet::new() }
    }

    pub fn of_tenant(figures: Figures, span: Span, policy: &Policy, tenant: &Tenant) -> Self {
        let regions = tenant.permitted_regions().iter().filter_map(|index| policy.fleet.region(index));
        let regions = regions.map(|region| region.name.clone()).collect();
        let tenant = TenantLife::of(tenant);
        Self { figures, span, fingerprint: Some(tenant_fingerprint(&tenant)), tenant: Some(tenant), regions }
    }

    /// Usage stays in a region that its tenant has left, while calls are deleted there.
    fn may_be_on(&self, record: &DiskRecord) -> bool {
        record.figures.contains(&self.figures)
            && record.span().intersection(self.span).is_some()
            && (self.figures == Figures::Usage || self.regions.contains(&record.region))
    }

    fn is_hit_by(&self, loss: &Loss) -> bool {
        loss.tenant.is_none() || loss.tenant == self.fingerprint
    }

    /// Returns the wanted part of a span in which a region may have served the tenant.
    fn part_of(&self, list: &DiskList, region: &RegionName, span: Span) -> Option<Span> {
        let span = span.intersection(self.span)?;
        if self.tenant.is_none() || self.regions.contains(region) {
            return Some(span);
        }
        let moves = list.losses.iter().filter(|loss| loss.event == Event::Left && self.is_hit_by(loss));
        moves
            .filter(|loss| loss.region == *region)
            .map(|loss| loss.span)
            .reduce(Span::joined)?
            .intersection(span)
    }

    fn gaps(&self, list: &DiskList, unsaved: &[Unsaved]) -> Vec<Gap> {
        let mut by_region = BTreeMap::<_, Span>::new();
        let mut add = |cause, region: Option<&RegionName>, span: Option<Span>| {
            if let Some(span) = span.and_then(|span| span.intersection(self.span)) {
                let known = by_region.entry((cause, region.cloned())).or_insert(span);
                *known = known.joined(span);
            }
        };
        for loss in list.losses.iter().filter(|loss| self.is_hit_by(loss)) {
            let cause = match loss.event {
                Event::Left if self.figures != Figures::Usage => GapCause::Moved,
                Event::Lost(figures, cause) if figures == self.figures => cause,
                Event::Left | Event::Narrowed | Event::Lost(..) => continue,
            };
            let span = if loss.tenant.is_some() {
                Some(loss.span)
            } else {
                self.part_of(list, &loss.region, loss.span)
            };
            add(cause, Some(&loss.region), span);
        }
        let records = || list.disks.values();
        let read: BTreeSet<_> = records()
            .filter(|record| record.archive == ArchiveUse::Read)
            .map(|record| &record.region)
            .collect();
        let oldest_s = records().map(|record| record.since_s).min().unwrap_or(0);
        let before_all = oldest_s.checked_sub(1).map(|until_s| Span { from_s: 0, until_s });
        if records().any(|record| record.archive == ArchiveUse::Unread && !read.contains(&record.region)) {
            add(GapCause::ArchiveUnavailable, None, before_all);
        } else if list.fleet_since_s.is_some_and(|since_s| since_s < oldest_s) {
            add(GapCause::LostDisk, None, before_all);
        }
        let of_disks = unsaved.iter().filter_map(|(disk, (cause, span))| {
            let record = list.disks.get(disk)?;
            Some(record.gap(*disk, *cause, self.part_of(list, &record.region, *span)?))
        });
        by_region
            .into_iter()
            .map(|((cause, region), span)| span.gap(cause, region.as_ref()))
            .chain(of_disks)
            .collect()
    }
}

/// Returns the disks of the nodes that are alive, whether they have replied or failed.
fn present_disks(
    latest: &BTreeMap<&NodeName, DiskId>,
    sources: &[(NodeName, Source)],
    missing: &[(NodeName, CallError)],
) -> BTreeSet<DiskId> {
    let replied = sources.iter().map(|(_, source)| source.disk);
    let failed = missing.iter().filter(|(_, error)| !matches!(error, CallError::Dead | CallError::Left));
    replied.chain(failed.filter_map(|(node, _)| latest.get(node).copied())).collect()
}

fn unread_cause(record: &DiskRecord) -> GapCause {
    if record.archive == ArchiveUse::None { GapCause::LostDisk } else { GapCause::ArchiveUnavailable }
}

const ARCHIVE_TIME_MAX: Duration = Duration::from_secs(4);
const TEXTS_TIME_MAX: Duration = Duration::from_secs(1);
const CONCURRENT_DISKS_MAX: usize = 16;
const HOLDERS_ASKED_MAX: usize = 8;
const PULLS_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::super::list::tests::record;
    use super::*;

    /// Returns the causes for a tenant of `eu`. `us` has lost its disk at 200, and `mover` has left it at 150.
    fn causes(tenant: &str, figures: Figures, from_s: u64, fleet_since_s: u64) -> Vec<GapCause> {
        let life = |id: &str| TenantLife::parse(&format!("{id}+first")).unwrap();
        let departed = record("us", 100, Some(200));
        let left = Span { from_s: 0, until_s: 150 };
        let list = DiskList {
            disks: [(DiskId(1), record("eu", 100, None)), (DiskId(2), departed.clone())].into(),
            losses: vec![Loss::new(Event::Left, departed.region.clone(), Some(&life("mover")), left)],
            fleet_since_s: Some(fleet_since_s),
        };
        let subject = Subject {
            figures,
            span: Span { from_s, until_s: 300 },
            tenant: Some(life(tenant)),
            fingerprint: Some(tenant_fingerprint(&life(tenant))),
            regions: ["eu".parse().unwrap()].into(),
        };
        let unsaved =
            subject.may_be_on(&departed).then(|| (DiskId(2), (GapCause::LostDisk, departed.span())));
        subject.gaps(&list, unsaved.as_slice()).iter().map(|gap| gap.cause).collect()
    }

    #[test]
    fn gaps_concern_only_the_tenants_and_periods_that_a_region_may_have_served() {
        assert_eq!(causes("mover", Figures::Usage, 0, 100), [GapCause::LostDisk]);
        assert_eq!(causes("mover", Figures::Calls, 0, 100), [GapCause::Moved]);
        for figures in [Figures::Usage, Figures::Calls] {
            assert_eq!(causes("mover", figures, 151, 100), []);
            assert_eq!(causes("other", figures, 0, 100), []);
        }
    }

    #[test]
    fn history_that_is_older_than_all_disks_has_a_gap_before_them() {
        assert_eq!(causes("other", Figures::Usage, 0, 50), [GapCause::LostDisk]);
        assert_eq!(causes("other", Figures::Usage, 100, 50), []);
    }
}
