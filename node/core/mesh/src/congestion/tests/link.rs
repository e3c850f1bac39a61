//! A model of one bottleneck with a drop-tail queue, and of senders that pace and acknowledge like the QUIC library.

use std::collections::VecDeque;
use std::time::Duration;

use graticule_node_atomics::Moment;

use super::super::{ACKNOWLEDGEMENT_DELAY, Acknowledgement, Backbone, LossFilter, PACKET_BYTES, RoundTrip};

/// A bottleneck and its flows.
pub(super) struct Link {
    pub(super) bytes_per_second: f64,
    pub(super) rtt: Duration,
    /// The longest time that a packet waits in the queue.
    pub(super) queue: Duration,
    /// The share of packets that are lost at random.
    pub(super) loss: f64,
    /// The longest pause of the senders' machine. Pauses take about half of its time.
    pub(super) pause_max: Duration,
    /// The size of the packets of flows that are added.
    pub(super) packet_bytes: u64,
    pub(super) flows: Vec<Flow>,
    pub(super) now: Moment,
    /// When the queue will be empty, in seconds.
    busy_until: f64,
    random: u64,
}

pub(super) struct Flow {
    pub(super) sender: Sender,
    /// What is left to send.
    pub(super) backlog_bytes: u64,
    /// Decides which losses the sender learns of.
    pub(super) filter: Option<LossFilter>,
    /// The packets in flight: when each was sent, when its fate is known, and whether it arrives.
    in_flight: VecDeque<(Moment, Moment, bool)>,
    packet_bytes: u64,
    tokens: f64,
    rtt_seconds: f64,
    rtt_min: Duration,
    delivered_bytes: u64,
}

pub(super) enum Sender {
    Backbone(Box<Backbone>),
    /// The window curve of RFC 9438, in packets.
    Cubic {
        window: f64,
        peak: Option<(f64, Moment)>,
    },
}

/// What happened during one run.
#[derive(Debug)]
pub(super) struct Report {
    /// The rate of each flow, as a share of the link's.
    pub(super) shares: Vec<f64>,
    /// The mean time in the queue, as a share of the round trip.
    pub(super) delay: f64,
    /// The share of packets that found the queue full.
    pub(super) dropped: f64,
}

impl Link {
    /// Creates a link without flows and random loss, whose queue holds one round trip.
    pub(super) fn new(megabits: u32, rtt_ms: u64) -> Self {
        let rtt = Duration::from_millis(rtt_ms);
        let bytes_per_second = f64::from(megabits) * 125_000.0;
        let now = Moment::from_millis(1_000_000);
        Self {
            bytes_per_second,
            rtt,
            queue: rtt,
            loss: 0.0,
            pause_max: Duration::ZERO,
            packet_bytes: PACKET_BYTES,
            flows: Vec::new(),
            now,
            busy_until: 0.0,
            random: 1,
        }
    }

    pub(super) fn add_tunnel(&mut self) {
        let mut backbone = Backbone::new(self.now);
        backbone.set_packet_bytes(self.packet_bytes as u16);
        self.add(Sender::Backbone(Box::new(backbone)));
    }

    pub(super) fn add_cubic(&mut self) {
        self.add(Sender::Cubic { window: 10.0, peak: None });
    }

    /// Adds the connection of an HTTP/3 client.
    pub(super) fn add_client(&mut self) {
        self.add_cubic();
        self.flows.last_mut().unwrap().filter = Some(LossFilter::default());
    }

    fn add(&mut self, sender: Sender) {
        let rtt_seconds = self.rtt.as_secs_f64();
        let in_flight = VecDeque::new();
        self.flows.push(Flow {
            sender,
            backlog_bytes: u64::MAX,
            in_flight,
            packet_bytes: self.packet_bytes,
            tokens: 0.0,
            rtt_seconds,
            rtt_min: Duration::MAX,
            filter: None,
            delivered_bytes: 0,
        });
    }

    pub(super) fn run(&mut self, seconds: f64) -> Report {
        let end = self.now + Duration::from_secs_f64(seconds);
        let mut flows = std::mem::take(&mut self.flows);
        let mut waits = Vec::new();
        while self.now < end {
            self.now = self.now + TICK;
            if !self.pause_max.is_zero() && self.random() < 2.0 * TICK.div_duration_f64(self.pause_max) {
                self.now = self.now + self.pause_max.mul_f64(self.random());
            }
            // No flow is always first at the queue.
            let first = self.random() * flows.len() as f64;
            for is_later in [true, false] {
                for (_, flow) in
                    flows.iter_mut().enumerate().filter(|(at, _)| (*at as f64 + 1.0 > first) == is_later)
                {
                    flow.receive(self.now);
                    while flow.take_packet(self.now) {
                        waits.push(self.carry(flow));
                    }
                }
            }
        }
        let share = |flow: &mut Flow| {
            std::mem::take(&mut flow.delivered_bytes) as f64 / seconds / self.bytes_per_second
        };
        let shares = flows.iter_mut().map(share).collect();
        self.flows = flows;
        let carried = waits.iter().flatten().count() as f64;
        let delay = waits.iter().flatten().sum::<f64>() / carried / self.rtt.as_secs_f64();
        Report { shares, delay, dropped: 1.0 - carried / waits.len() as f64 }
    }

    /// Sends one packet. Returns its time in the queue; `None` if that is full.
    fn carry(&mut self, flow: &mut Flow) -> Option<f64> {
        let now = self.now.as_micros() as f64 / 1e6;
        let wait = (self.busy_until - now).max(0.0);
        let fits = wait <= self.queue.as_secs_f64();
        let arrives = fits && self.random() >= self.loss;
        if arrives {
            self.busy_until = now + wait + flow.packet_bytes as f64 / self.bytes_per_second;
        }
        flow.in_flight.push_back((self.now, self.now + self.rtt + Duration::from_secs_f64(wait), arrives));
        fits.then_some(wait)
    }

    fn random(&mut self) -> f64 {
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 11) as f64 / (1u64 << 53) as f64
    }
}

impl Flow {
    pub(super) fn is_done(&self) -> bool {
        self.backlog_bytes == 0 && self.in_flight.is_empty()
    }

    pub(super) fn window(&self) -> f64 {
        match &self.sender {
            Sender::Backbone(backbone) => backbone.window() as f64,
            Sender::Cubic { window, .. } => window * self.packet_bytes as f64,
        }
    }

    /// Handles acknowledgements, which are sent for ten packets or after a delay, and refills the pacer.
    fn receive(&mut self, now: Moment) {
        let rate = self.window() / self.rtt_seconds;
        self.tokens = (self.tokens + rate * 1.25 * TICK.as_secs_f64())
            .min((rate * 0.002).max(10.0 * self.packet_bytes as f64));
        let is_due = |at: usize, delay| self.in_flight.get(at).is_some_and(|(_, due, _)| *due + delay <= now);
        if !is_due(10, Duration::ZERO) && !is_due(0, ACKNOWLEDGEMENT_DELAY) {
            return;
        }
        while let Some((sent_at, _, arrives)) = self.in_flight.pop_front_if(|(_, due, _)| *due <= now) {
            if arrives {
                self.delivered_bytes += self.packet_bytes;
                self.rtt_seconds += (now.since(sent_at).as_secs_f64() - self.rtt_seconds) / 8.0;
                self.rtt_min = self.rtt_min.min(now.since(sent_at));
                if let Some(filter) = &mut self.filter {
                    let smoothed = Duration::from_secs_f64(self.rtt_seconds);
                    let round_trip = RoundTrip { smoothed, min: self.rtt_min };
                    filter.handle_acknowledgement(self.packet_bytes, round_trip, now);
                }
            } else {
                self.backlog_bytes = self.backlog_bytes.saturating_add(self.packet_bytes);
                if self.filter.as_mut().is_some_and(|filter| !filter.handle_loss(self.packet_bytes)) {
                    continue;
                }
            }
            self.sender.handle(self.packet_bytes, sent_at, arrives, self.backlog_bytes > 0, now);
        }
    }

    fn take_packet(&mut self, now: Moment) -> bool {
        let in_flight = (self.in_flight.len() as u64 + 1) * self.packet_bytes;
        if self.backlog_bytes == 0
            || in_flight as f64 > self.window()
            || self.tokens < self.packet_bytes as f64
        {
            return false;
        }
        self.tokens -= self.packet_bytes as f64;
        self.backlog_bytes = self.backlog_bytes.saturating_sub(self.packet_bytes);
        if let Sender::Backbone(backbone) = &mut self.sender {
            backbone.handle_sent(now);
        }
        true
    }
}

impl Sender {
    fn handle(&mut self, bytes: u64, sent_at: Moment, arrives: bool, is_backlogged: bool, now: Moment) {
        match self {
            Self::Backbone(backbone) if arrives => {
                backbone.handle_acknowledgement(Acknowledgement { bytes, sent_at, is_backlogged }, now);
            }
            Self::Backbone(backbone) => backbone.handle_loss(bytes, sent_at),
            Self::Cubic { window, peak: None } if arrives => *window += 1.0,
            Self::Cubic { window, peak: Some((peak, since)) } if arrives => {
                let to_peak = now.since(*since).as_secs_f64() - (*peak * 0.3 / 0.4).cbrt();
                let target = (0.4 * to_peak.powi(3) + *peak).min(*window * 1.5);
                *window += (target - *window).max(0.53) / *window;
            }
            Self::Cubic { window, peak } => {
                if peak.is_none_or(|(_, since)| sent_at > since) {
                    *peak = Some((*window, now));
                    *window = (*window * 0.7).max(12.0);
                }
            }
        }
    }
}

const TICK: Duration = Duration::from_micros(500);
