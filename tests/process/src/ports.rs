//! Free ports for nodes.

/// Returns the first of `count` consecutive ports on loopback that are free, and remain so while a node
/// is down.
pub fn consecutive(count: u16) -> u16 {
    graticule_local_fleet::ports::reserve_ports(count).expect("free ports")
}
