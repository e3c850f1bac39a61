//! Metrics of reloads: whether the files that a node has read last are in force.

use graticule_node_state::{Reloadable, Reloads};
use graticule_node_telemetry_core::metrics::Exposition;

pub(super) fn write(reloads: &Reloads, page: &mut Exposition) {
    let refused = reloads.refused();
    page.gauges("graticule_reload_successful", "Whether the files that were read last are in force: 1, or 0 if some are invalid and the previous version is kept.",
    );
    for what in Reloadable::ALL {
        page.sample(&[("what", what.into_str())], f64::from(u8::from(!refused.contains_key(&what))));
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_atomics::Moment;
    use graticule_node_state::ReloadRefusal;

    use super::*;

    #[test]
    fn refused_reload_is_zero_until_next_success() {
        let reloads = Reloads::default();
        let text = || {
            let mut page = Exposition::default();
            write(&reloads, &mut page);
            page.text()
        };
        let sample = |value: u8| format!("graticule_reload_successful{{what=\"documents\"}} {value}\n");
        assert!(text().contains(&sample(1)), "{}", text());
        reloads.record(Reloadable::Documents, Moment::from_millis(1), Some(ReloadRefusal::of(["broken"])));
        assert!(text().contains(&sample(0)), "{}", text());
        assert!(text().contains("{what=\"geo\"} 1\n"), "{}", text());
        reloads.record(Reloadable::Documents, Moment::from_millis(2), None);
        assert!(text().contains(&sample(1)), "{}", text());
    }
}
