//! Snapshots of screens as text.

use insta::assert_snapshot;
use ratatui::crossterm::event::KeyCode;
use ratatui::layout::Size;

use super::*;
use crate::screens::Screen;
use crate::state::Event;

/// Returns every screen of a fleet, one below the other.
fn screens(events: &[Event], size: (u16, u16)) -> String {
    let screen = |known: &Screen| {
        let text = as_text(&testing::state_after(known.name, events.iter().cloned()), size);
        format!("== {} ==\n{text}", known.name)
    };
    SCREENS.iter().map(screen).collect::<Vec<_>>().join("\n")
}

#[test]
fn every_screen_fits_small_and_large_terminals() {
    let states = [
        ("loading", vec![testing::connected()]),
        ("error", vec![testing::lost()]),
        ("empty", testing::empty()),
        ("degraded", testing::events()),
        ("500-nodes", testing::large()),
    ];
    for (name, events) in states {
        for size in [(80, 24), (160, 50)] {
            assert_snapshot!(format!("{name}-{}x{}", size.0, size.1), screens(&events, size));
        }
    }
}

fn press(state: &mut State, keys: &[KeyCode]) {
    for key in keys {
        let _ = state.handle(Event::Key((*key).into()), Duration::ZERO);
    }
}

#[test]
fn row_shows_everything_that_is_known_of_it() {
    let mut state = testing::state("documents");
    press(&mut state, &[KeyCode::Char('j'), KeyCode::Enter]);
    assert_snapshot!(as_text(&state, (80, 24)));
}

#[test]
fn help_is_about_the_current_screen() {
    let mut state = testing::state("fleet");
    press(&mut state, &[KeyCode::Char('?')]);
    assert_snapshot!(as_text(&state, (80, 24)));
}

#[test]
fn question_tells_what_would_happen() {
    let mut state = testing::state("nodes");
    press(&mut state, &[KeyCode::Char('G'), KeyCode::Char('d')]);
    let _ = state.handle(testing::forecast("us-east-1"), Duration::ZERO);
    assert_snapshot!(as_text(&state, (80, 24)));
}

#[test]
fn old_data_and_a_pause_are_shown() {
    let mut state = testing::state("nodes");
    let _ = state.handle(Event::Key(KeyCode::Char('p').into()), Duration::from_secs(65));
    let header = as_text(&state, (100, 10)).lines().next().unwrap().to_owned();
    assert!(header.ends_with("paused  65 s old"), "{header}");
}

#[test]
fn clicks_hit_what_is_drawn_there() {
    let state = testing::state("tenants");
    let size = Size { width: 80, height: 24 };
    let text = as_text(&state, (80, 24));
    let place = |needle: &str| {
        let (line, found) =
            text.lines().enumerate().find_map(|(at, line)| Some((at, line.find(needle)?))).unwrap();
        let column = text.lines().nth(line).unwrap()[..found].chars().count();
        (column as u16, line as u16)
    };
    assert_eq!(hit(&state, size, place("globex ").into()), Some(Hit::Row(1)));
    assert_eq!(hit(&state, size, place("TENANT").into()), Some(Hit::Title(0)));
    assert_eq!(hit(&state, size, place("POOLS").into()), Some(Hit::Title(4)));
    assert_eq!(hit(&state, size, (0, 0).into()), None);
    assert_eq!(hit(&state, size, (5, 20).into()), None, "below the last row");
}

#[test]
fn image_has_every_text_and_is_well_formed() {
    let mut state = testing::state("traffic");
    state.theme = crate::theme::Theme::Dark;
    let image = as_svg(&state, (80, 24));
    assert!(image.starts_with("<svg ") && image.ends_with("</svg>\n"));
    for text in ["acme", "globex", "!1.5"] {
        assert!(image.contains(text), "{text}");
    }
    assert_eq!(image.matches("<text").count(), image.matches("</text>").count());
}
