//! The program `graticule-controller`.

fn main() {}
