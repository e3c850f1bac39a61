//! Records a tenant's calls of one day: counts them in the day's totals, and appends them to its last segment file.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_calls_core::{
    Call, Day, DayTotals, Index, Operation, Owner, Part, Place, Remark, Scope, SegmentWriter, Series,
    SeriesKey, TotalsKey, Way,
};
use graticule_node_data::Loaded;
use graticule_node_policy::policy::{ClientCountry, ConsumerName, Inherited, OpenApi, Policy};
use graticule_node_state::{BatchedCall, FinishedCall};
use rustc_hash::FxHashMap;

use crate::context::{Context, Rules};
use crate::directory::Directory;

/// The state in memory of a day that calls are being added to.
#[derive(Debug)]
pub(crate) struct OpenDay {
    pub(crate) owner: Owner,
    pub(crate) day: Day,
    pub(crate) totals: DayTotals,
    /// Whether a later release has written the file of the totals.
    pub(crate) is_read_only: bool,
    /// When the totals have first differed from their file.
    pub(crate) unsaved_since: Option<Moment>,
    pub(crate) used_at: Moment,
    /// The segment that gets the calls, with its number.
    segment: Option<(u32, SegmentWriter)>,
    /// After a failure, calls are only counted until then.
    paused_until: Moment,
    /// The policy that the ids in `keys` refer to.
    policy: Weak<Policy>,
    /// `None` for calls that the current rules forbid here.
    keys: FxHashMap<SeriesId, Option<Keys>>,
}

/// What a tenant's files contain, as far as queries and later rules need to know.
#[derive(Debug, Default)]
pub(crate) struct Catalogue {
    /// The times of the calls in each segment, by its day and number.
    pub(crate) segments: BTreeMap<(Day, u32), RangeInclusive<u64>>,
    pub(crate) lost_calls: BTreeMap<Day, u64>,
    pub(crate) scopes: BTreeSet<Scope>,
}

/// What `OpenDay` borrows in order to write: the directory, the summary of the tenant's files, and the documents and time.
pub(crate) struct Files<'f> {
    pub(crate) directory: &'f mut Directory,
    pub(crate) catalogue: &'f mut Catalogue,
    pub(crate) context: &'f Context,
}

/// Identifies the labels and the scope of a call without looking up any name.
#[derive(Debug, PartialEq, Eq, Hash)]
struct SeriesId {
    consumer: Option<ConsumerName>,
    /// The address of the API.
    api: usize,
    operation: Option<u32>,
    /// The route, the client's country, and the receiving and serving region.
    places: [u16; 4],
}

#[derive(Debug, Clone)]
struct Keys {
    totals: TotalsKey,
    /// `None` while there is no segment.
    segment: Option<SeriesKey>,
    /// Keeps the address in the id from being used again.
    _api: Option<Inherited<OpenApi>>,
}

impl OpenDay {
    pub(crate) fn read(owner: &Owner, day: Day, directory: &mut Directory, now: Moment) -> io::Result<Self> {
        let (totals, is_read_only) =
            match directory.read(&owner.file(day, Part::Totals), |file| DayTotals::decode(&file))? {
                Loaded::Current(totals) => (totals, false),
                Loaded::Absent | Loaded::Discarded => (DayTotals::default(), false),
                Loaded::Newer => (DayTotals::default(), true),
            };
        Ok(Self {
            owner: owner.clone(),
            day,
            totals,
            is_read_only,
            unsaved_since: None,
            used_at: now,
            segment: None,
            paused_until: Moment::default(),
            policy: Weak::new(),
            keys: FxHashMap::default(),
        })
    }

    /// Records a call that has ended at `time_us`, unless `rules` forbid that.
    #[inline]
    pub(crate) fn record(
        &mut self,
        batched: &BatchedCall<'_>,
        time_us: u64,
        rules: &Rules,
        files: &mut Files<'_>,
    ) {
        let is_logged = rules.retention().is_some();
        if is_logged && self.segment.is_none() && files.context.now >= self.paused_until {
            self.begin_segment(files);
        }
        if self.policy.as_ptr() != Arc::as_ptr(batched.policy) || self.keys.len() >= KEYS_MAX {
            self.policy = Arc::downgrade(batched.policy);
            self.keys.clear();
        }
        let finished = batched.call;
        let keys = match self.keys.get(&SeriesId::of(finished)) {
            Some(keys) => keys.as_ref().map(|keys| (keys.totals, keys.segment)),
            None => self.define(batched, rules, files.catalogue),
        };
        let Some((totals_key, segment_key)) = keys else { return };
        let label = finished.reason.map_or("", |reason| reason.row().label);
        let remark = Remark::write(label, finished.key, finished.detail.as_deref());
        let call = Call {
            time_us: time_us.max(self.totals.until_us.saturating_add(1)),
            status: finished.status,
            is_cached: finished.is_cached,
            latency_us: finished.latency_us,
            duration_us: finished.duration_us,
            method: batched.method,
            request_id: batched.request_id,
            reason: remark.as_bytes(),
        };
        self.totals.count(totals_key, &call);
        self.touch(files.context.now);
        if let Some(((_, writer), key)) = self.segment.as_mut().zip(segment_key) {
            writer.append(key, &call);
            if writer.bytes() >= files.directory.segment_bytes_max() || !writer.has_room_for_labels() {
                self.end_segment(files, true);
            } else if writer.unwritten_bytes() >= UNWRITTEN_BYTES_MAX {
                self.write(files);
            }
        } else if is_logged {
            self.lose(1, files);
        }
    }

    pub(crate) fn lose(&mut self, calls: u64, files: &mut Files<'_>) {
        self.totals.lost_calls = self.totals.lost_calls.saturating_add(calls);
        files.catalogue.lost_calls.insert(self.day, self.totals.lost_calls);
        files.directory.counts.lost.fetch_add(calls, Ordering::Relaxed);
        self.touch(files.context.now);
    }

    #[inline]
    pub(crate) fn touch(&mut self, now: Moment) {
        self.unsaved_since.get_or_insert(now);
        self.used_at = now;
    }

    /// Must be called when the rules change, under which series were admitted.
    pub(crate) fn forget_series(&mut self) {
        self.keys.clear();
    }

    /// Appends the new calls to their file.
    pub(crate) fn write(&mut self, files: &mut Files<'_>) {
        let Some((number, writer)) = self.segment.as_mut().filter(|(_, writer)| writer.unwritten_bytes() > 0)
        else {
            return;
        };
        let Some(times_us) = writer.times_us() else { return };
        let (bytes, calls) = writer.take_unwritten();
        if files.directory.append(&self.owner.file(self.day, Part::Calls(*number)), &bytes).is_ok() {
            files.catalogue.segments.insert((self.day, *number), times_us);
        } else {
            self.pause(files.context.now);
            self.lose(calls, files);
        }
    }

    /// Returns whether the file of the totals is current now.
    pub(crate) fn save(&mut self, directory: &mut Directory, now: Moment) -> bool {
        if self.unsaved_since.is_some() {
            let name = self.owner.file(self.day, Part::Totals);
            let is_saved = self.is_read_only || directory.replace(&name, &self.totals.encode()).is_ok();
            self.unsaved_since = (!is_saved).then_some(now);
        }
        self.unsaved_since.is_none()
    }

    /// Writes everything, and returns whether the totals are saved.
    pub(crate) fn close(mut self, files: &mut Files<'_>) -> bool {
        self.end_segment(files, false);
        self.save(files.directory, files.context.now)
    }

    /// Returns the index of a segment if it is the one that gets the calls. These must be [written](Self::write).
    pub(crate) fn index_of(&self, day: Day, number: u32) -> Option<Index> {
        self.segment
            .as_ref()
            .filter(|(own, _)| (self.day, *own) == (day, number))
            .map(|(_, writer)| writer.index())
    }

    /// Stops appending to a segment that is deleted.
    pub(crate) fn abandon(&mut self, day: Day, number: u32) {
        if self.segment.take_if(|(own, _)| (self.day, *own) == (day, number)).is_some() {
            self.keys.clear();
        }
    }

    #[cold]
    fn define(
        &mut self,
        batched: &BatchedCall<'_>,
        rules: &Rules,
        catalogue: &mut Catalogue,
    ) -> Option<(TotalsKey, Option<SeriesKey>)> {
        let call = batched.call;
        let api = call.api.as_ref().map(|api| &api.path_prefix);
        let scope =
            Scope::of(batched.policy.tenant(call.tenant)?, call.route.map(usize::from), api, call.client);
        let keys = rules.permit([&scope]).then(|| {
            let scope = scope.beside(&self.totals.scopes);
            let series = series(call, batched.policy);
            let writer = self.segment.as_mut().filter(|_| rules.retention().is_some());
            let segment = writer.map(|(_, writer)| writer.define(&series, &scope));
            catalogue.scopes.insert(scope.clone());
            self.totals.scopes.insert(scope);
            Keys { totals: self.totals.define(&series), segment, _api: call.api.clone() }
        });
        self.keys.insert(SeriesId::of(call), keys.clone());
        keys.map(|keys| (keys.totals, keys.segment))
    }

    #[cold]
    fn begin_segment(&mut self, files: &mut Files<'_>) {
        self.keys.clear();
        match self.next_segment(files.directory) {
            Ok(segment) => self.segment = Some(segment),
            Err(error) => {
                files.directory.report(&error);
                self.pause(files.context.now);
            }
        }
    }

    /// Continues the last segment of the day if it has no index yet.
    fn next_segment(&self, directory: &mut Directory) -> io::Result<(u32, SegmentWriter)> {
        let files = directory.disk_usage.files(&self.owner).into_iter().filter(|name| name.day == self.day);
        let numbers = files.filter_map(|name| match name.part {
            Part::Calls(number) | Part::Index(number) => Some(number),
            Part::Totals => None,
        });
        let Some(last) = numbers.max() else { return Ok((0, SegmentWriter::new())) };
        let name = self.owner.file(self.day, Part::Calls(last));
        if directory.disk_usage.length(&self.owner.file(self.day, Part::Index(last))).is_none()
            && let Loaded::Current(writer) = directory.read(&name, |file| SegmentWriter::resume(&file))?
            && writer.bytes() < directory.segment_bytes_max()
            && writer.has_room_for_labels()
        {
            if directory.disk_usage.length(&name) != Some(writer.bytes()) {
                directory.cut(&name, writer.bytes())?;
            }
            return Ok((last, writer));
        }
        let next = last.checked_add(1).ok_or_else(|| io::Error::other("a day has too many segments"))?;
        Ok((next, SegmentWriter::new()))
    }

    #[cold]
    fn end_segment(&mut self, files: &mut Files<'_>, is_full: bool) {
        self.write(files);
        self.keys.clear();
        let Some((number, writer)) = self.segment.take() else { return };
        let index = writer.index();
        if is_full || index.is_worth_saving() {
            seal(&self.owner, (self.day, number), &index, files.directory);
        }
    }

    fn pause(&mut self, now: Moment) {
        self.segment = None;
        self.keys.clear();
        self.paused_until = now + RETRY_PAUSE;
    }
}

/// Saves the index of a segment, which then never changes. If that fails, queries read the whole segment.
pub(crate) fn seal(owner: &Owner, (day, number): (Day, u32), index: &Index, directory: &mut Directory) {
    let synced = directory
        .open(&owner.file(day, Part::Calls(number)))
        .and_then(|file| directory.files.watch(|| file.sync()));
    let sealed =
        synced.and_then(|()| directory.replace(&owner.file(day, Part::Index(number)), &index.encode()));
    if let Err(error) = sealed {
        directory.report(&error);
    }
}

impl SeriesId {
    #[inline]
    fn of(call: &FinishedCall) -> Self {
        let client = match call.client {
            ClientCountry::NotAsked => u16::MAX,
            ClientCountry::Unknown => u16::MAX - 1,
            ClientCountry::Known(country) => country.index() as u16,
        };
        let region = |region: Option<RegionIndex>| region.map_or(u16::MAX, |region| region.position() as u16);
        Self {
            consumer: call.consumer.clone(),
            api: call.api.as_ref().map_or(0, |api| Arc::as_ptr(api).addr()),
            operation: call.operation,
            places: [call.route.unwrap_or(u16::MAX), client, region(call.receiving), region(call.serving)],
        }
    }
}

fn series(call: &FinishedCall, policy: &Policy) -> Series {
    let place = |index: Option<RegionIndex>| {
        let region = policy.fleet.region(index?)?;
        Some(Place { region: region.name.to_string(), country: region.country.to_string() })
    };
    let operation = call.api.as_ref().map(|api| {
        let described = api.table.api.as_ref().zip(call.operation);
        let operation =
            described.and_then(|(api, position)| api.description.operations().get(position as usize));
        let name = operation.map_or_default(|operation| operation.name.to_string());
        Operation { api: api.table.name.to_string(), name }
    });
    Series {
        consumer: call.consumer.as_ref().map_or_default(ConsumerName::to_string),
        operation: operation.unwrap_or_default(),
        way: Way {
            receiving: place(call.receiving).unwrap_or_default(),
            serving: place(call.serving).unwrap_or_default(),
        },
    }
}

const KEYS_MAX: usize = 32_768;
const UNWRITTEN_BYTES_MAX: usize = 64 << 10;
const RETRY_PAUSE: Duration = Duration::from_secs(5);
