//! Which voters are up, and whether they are the majority that changes need.

use super::Cell;
use crate::description::Description;
use crate::fleet::Fleet;
use crate::lookups::Voters;
use crate::theme::Level;

/// Returns the voters, if the fleet is known to have any.
pub(super) fn known(fleet: &Fleet) -> Option<&Voters> {
    match &fleet.voters {
        Some(Ok(voters)) if !voters.names.is_empty() => Some(voters),
        _ => None,
    }
}

/// Returns the state of the majority in a few words.
pub(super) fn note(fleet: &Fleet) -> Option<String> {
    if matches!(fleet.voters, Some(Err(_))) {
        return Some("voters unknown".to_owned());
    }
    let voters = known(fleet)?;
    let leader = match voters.leader {
        None => "no leader: ",
        Some(_) if voters.is_cut_off => "leader unreachable: ",
        Some(_) => "",
    };
    Some(format!(
        "{leader}{} of {} voters up, {} needed",
        up(fleet, voters),
        voters.names.len(),
        majority(voters)
    ))
}

/// Lists all voters, also those that gossip has forgotten.
pub(super) fn describe(fleet: &Fleet) -> Description {
    let description = Description::default();
    let voters = match &fleet.voters {
        None => return description,
        Some(Err(error)) => return description.field("unknown", error),
        Some(Ok(voters)) if voters.names.is_empty() => {
            return description.field("none", "the fleet has no history");
        }
        Some(Ok(voters)) => voters,
    };
    let (changes, level) = match up(fleet, voters).checked_sub(majority(voters)) {
        _ if voters.is_cut_off => ("need a node that reaches the leader".to_owned(), Level::Error),
        None => ("frozen until a majority of the voters is up".to_owned(), Level::Error),
        Some(_) if voters.leader.is_none() => ("frozen until a leader is elected".to_owned(), Level::Error),
        Some(0) => ("possible, but frozen if one more voter fails".to_owned(), Level::Warning),
        Some(spare) => (format!("possible, also after the loss of {spare} more"), Level::Normal),
    };
    voters.names.iter().fold(description.marked("Changes", changes, level), |description, name| {
        let Cell { text, level, .. } = cell(fleet, voters, name);
        description.marked(name, text, level)
    })
}

pub(super) fn cell(fleet: &Fleet, voters: &Voters, node: &str) -> Cell {
    if !voters.names.iter().any(|name| name == node) {
        Cell::text("-")
    } else if is_up(fleet, voters, node) {
        Cell::text(if voters.leader.as_deref() == Some(node) { "leader" } else { "up" })
    } else {
        Cell::text("down").at(Level::Error)
    }
}

fn majority(voters: &Voters) -> usize {
    voters.names.len() / 2 + 1
}

fn up(fleet: &Fleet, voters: &Voters) -> usize {
    voters.names.iter().filter(|name| is_up(fleet, voters, name)).count()
}

/// A leader knows which voters respond, but gossip notices a loss up to 10 s sooner, unless this node is cut off.
fn is_up(fleet: &Fleet, voters: &Voters, name: &str) -> bool {
    let is_silent = voters.leader.is_some() && voters.silent.iter().any(|silent| silent == name);
    !is_silent && (voters.is_cut_off || fleet.nodes.items.get(name).is_some_and(|node| node.alive))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::Answer;
    use crate::view::testing;

    fn fleet(names: [&str; 3], leader: Option<&str>) -> Fleet {
        let voters = Voters {
            names: names.map(str::to_owned).into(),
            silent: vec!["eu-central-2".to_owned()],
            leader: leader.map(str::to_owned),
            is_cut_off: false,
        };
        testing::fleet_after([Answer::Voters(Ok(voters)).into()])
    }

    #[test]
    fn voter_is_down_if_the_leader_or_gossip_says_so() {
        for lost in ["eu-central-2", "ap-south-1"] {
            let fleet = fleet(["us-east-1", "eu-central-1", lost], Some("eu-central-1"));
            assert_eq!(note(&fleet).unwrap(), "2 of 3 voters up, 2 needed");
            let fields = testing::fields(&describe(&fleet));
            assert_eq!(fields[0], "!Changes: possible, but frozen if one more voter fails");
            assert_eq!(
                fields[1..],
                ["us-east-1: up", "eu-central-1: leader", format!("!{lost}: down").as_str()]
            );
        }
    }

    #[test]
    fn without_a_leader_dead_and_forgotten_voters_are_down() {
        let fleet = fleet(["ap-south-1", "eu-central-1", "forgotten-1"], None);
        assert_eq!(note(&fleet).unwrap(), "no leader: 1 of 3 voters up, 2 needed");
        assert!(testing::fields(&describe(&fleet))[0].starts_with("!Changes: frozen until a majority"));
    }
}
