//! The mesh without I/O: the state of peers, the frames of tunnels, and their flow and congestion control.

pub mod backlog;
pub mod congestion;
pub mod cordons;
pub mod detour;
pub mod fair_queue;
pub mod framing;
pub mod mesh;
pub mod packet_size;
pub mod roster;
pub mod shutdown;
