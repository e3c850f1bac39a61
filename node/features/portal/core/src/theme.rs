//! Derives legible colours from the colour of a brand, whatever it is.

type Colour = [u8; 3];

/// The colour of a portal that names none.
pub(crate) const DEFAULT: Colour = [0x25, 0x5c, 0xd6];

/// Returns the style sheet with the variables that `portal.css` uses.
pub(crate) fn style_sheet(brand: Colour) -> String {
    format!(
        ":root{{--brand:#{};--on-brand:#{};--accent-light:#{};--accent-dark:#{}}}\n",
        hex(brand),
        hex(text_on(brand)),
        hex(legible(brand, DARKEST_LIGHT_SURFACE)),
        hex(legible(brand, LIGHTEST_DARK_SURFACE)),
    )
}

pub(crate) fn hex([red, green, blue]: Colour) -> String {
    format!("{red:02x}{green:02x}{blue:02x}")
}

pub(crate) fn parse_hex(text: &str) -> Option<Colour> {
    let [_, colour @ ..] = u32::from_str_radix(text, 16).ok()?.to_be_bytes();
    (hex(colour) == text).then_some(colour)
}

fn text_on(background: Colour) -> Colour {
    if contrast(WHITE, background) >= CONTRAST_MIN { WHITE } else { BLACK }
}

/// Mixes a colour with as little black or white as makes it legible on a background.
fn legible(colour: Colour, background: Colour) -> Colour {
    let extreme = text_on(background);
    let mix = |percent: u32| -> Colour {
        std::array::from_fn(|index| {
            ((u32::from(colour[index]) * (100 - percent) + u32::from(extreme[index]) * percent) / 100) as u8
        })
    };
    (0..100).map(mix).find(|mixed| contrast(*mixed, background) >= CONTRAST_MIN).unwrap_or(extreme)
}

/// Returns the contrast ratio of WCAG 2, from 1 to 21.
fn contrast(one: Colour, other: Colour) -> f64 {
    let [one, other] = [one, other].map(|colour| luminance(colour) + 0.05);
    one.max(other) / one.min(other)
}

fn luminance(colour: Colour) -> f64 {
    let [red, green, blue] = colour.map(|channel| {
        let value = f64::from(channel) / 255.0;
        if value <= 0.040_45 { value / 12.92 } else { ((value + 0.055) / 1.055).powf(2.4) }
    });
    0.2126 * red + 0.7152 * green + 0.0722 * blue
}

/// Level AA of WCAG demands 4.5. Every colour has at least this much with black or with white.
const CONTRAST_MIN: f64 = 4.55;
const WHITE: Colour = [0xff; 3];
const BLACK: Colour = [0; 3];
/// The values of `--inset` in `portal.css`.
const DARKEST_LIGHT_SURFACE: Colour = [0xee, 0xf0, 0xf4];
const LIGHTEST_DARK_SURFACE: Colour = [0x23, 0x2a, 0x36];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contrast_is_that_of_wcag() {
        assert!((contrast(BLACK, WHITE) - 21.0).abs() < 1e-9);
        // The lightest grey that passes on white.
        assert!(contrast([0x76; 3], WHITE) > 4.5 && contrast([0x77; 3], WHITE) < 4.5);
    }

    #[test]
    fn every_brand_gets_legible_text() {
        let steps = || (0..=255).step_by(17);
        for brand in
            steps().flat_map(|red| steps().flat_map(move |green| steps().map(move |blue| [red, green, blue])))
        {
            assert!(contrast(text_on(brand), brand) >= 4.5, "{brand:?}");
            for surface in [DARKEST_LIGHT_SURFACE, LIGHTEST_DARK_SURFACE] {
                assert!(contrast(legible(brand, surface), surface) >= 4.5, "{brand:?}");
            }
        }
        assert_eq!(legible([0, 0, 0x80], DARKEST_LIGHT_SURFACE), [0, 0, 0x80]);
    }

    #[test]
    fn the_surfaces_are_those_of_the_style_sheet() {
        for surface in [DARKEST_LIGHT_SURFACE, LIGHTEST_DARK_SURFACE] {
            assert!(include_str!("../browser/portal.css").contains(&format!("--inset: #{};", hex(surface))));
        }
    }
}
