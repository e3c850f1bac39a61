//! `[portal]`: a tenant's developer portal, and the claim of its host.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use graticule_node_base::RegionSet;
use graticule_node_base::encoding::decode;
use graticule_node_base::text::from_hex;
use graticule_node_reader::diagnostics::{Diagnostics, Located, Location, shortened};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{duration, mismatch, text};

use crate::document::placeholder::ID_PLACEHOLDER;
use crate::policy::{Approval, Digest, Gate, HostPattern, Logo, Portal, TenantId, TenantMatch};
use crate::rules::AccessRule;
use crate::rules::shared::{GateReader, canonical_text};

mod sign_in;

/// A portal as it is written.
#[derive(Debug)]
pub(in crate::document) struct PortalDocument {
    /// It may contain `{id}`. Only a plan, or a tenant without its plan, can lack it.
    host: Option<Located<String>>,
    pub(in crate::document) location: Location,
    /// It is permitted nowhere until it is resolved in a fleet.
    pub(in crate::document) portal: Portal,
    /// The digest of `sign_in`, including its files.
    pub(in crate::document) sign_in_digest: Option<Digest>,
    /// The digest of the name and the contents of `logo`.
    pub(in crate::document) logo_digest: Option<Digest>,
    /// The digest of the table, including its files.
    pub(super) digest: Digest,
    pub(super) text_digest: Digest,
}

/// Reads the key `portal` of a document. If that `is_part`, its plan or its tenant may have the host.
pub(super) fn read(reader: &GateReader<'_>, document: &Table<'_>, is_part: bool) -> Option<PortalDocument> {
    let node = &document.entry("portal")?.node;
    if node.as_table().is_none() {
        if node.as_boolean() != Some(false) {
            mismatch(reader.diagnostics, node, "false, or a table such as { host = \"developers.example\" }");
        }
        return None;
    }
    let table = Table::open(reader.diagnostics, node, PortalKeys::KEYS)?;
    let portal = Portal {
        approval: PortalKeys::approval(&table),
        calls: (!is_off(&table, "calls")).then(|| table.or("calls", CALLS_DEFAULT, duration(CALLS))),
        has_public_reference: PortalKeys::public_reference(&table),
        logo: table.optional("logo", |_, node| logo(reader, node)).map(|at| at.value),
        colour: PortalKeys::colour(&table),
        title: PortalKeys::title(&table),
        sign_in: if is_off(&table, "sign_in") {
            None
        } else {
            table.optional("sign_in", |_, node| sign_in::read(reader, node)).map(|at| at.value)
        },
        residency: Portal::nowhere(),
        regions: RegionSet::EMPTY,
    };
    let sign_in = table.entry("sign_in").filter(|_| portal.sign_in.is_some());
    let host = if is_part { table.optional("host", text) } else { table.required("host", text) };
    if let Some(host) = &host
        && host.location.is_inherited()
        && !host.value.contains(ID_PLACEHOLDER)
    {
        reader.diagnostics.warn(
            host.location,
            "the host does not depend on `{id}`, so only one tenant of this plan can have it",
            "write a host such as \"{id}.portal.example\"",
        );
    }
    Some(PortalDocument {
        host,
        location: node.location,
        portal,
        sign_in_digest: sign_in.map(|entry| reader.canonical(&entry.node).digest()),
        logo_digest: table.entry("logo").map(|entry| reader.canonical(&entry.node).digest()),
        digest: reader.canonical(node).digest(),
        text_digest: canonical_text(node).digest(),
    })
}

impl PortalDocument {
    /// Warns if the scopes that the portal can grant are not enough to call an API.
    pub(super) fn warn_about_scopes(&self, gate: &Gate, diagnostics: &Diagnostics) {
        let offered: BTreeSet<&str> = gate.apis().flat_map(|(_, api)| api.scopes()).collect();
        for (route, _) in gate.apis().filter(|(_, api)| api.scope.is_some()) {
            let rule = route.access.as_ref().map(|access| &access.table.otherwise);
            let Some(AccessRule::Consumers { scopes, .. }) = rule else { continue };
            if let Some(scope) = scopes.iter().find(|scope| !offered.contains(&***scope)) {
                let path = route.path_prefix.as_path();
                diagnostics.warn(
                    self.location,
                    format!("`access` of {path} demands the scope `{scope}`, which the portal cannot grant"),
                    "make it the route's `openapi.scope`, or give it to applications through the tenant API",
                );
            }
        }
    }

    /// Returns the claim of its host for the tenant `id`, which has the claims `of_api` too.
    pub(super) fn claim(
        &self,
        id: &TenantId,
        of_api: &[Located<TenantMatch>],
        diagnostics: &Diagnostics,
    ) -> Option<Located<TenantMatch>> {
        let Located { value: written, location } = self.host.as_ref()?;
        let written = written.replace(ID_PLACEHOLDER, id.as_str());
        let host = match written.parse::<HostPattern>() {
            Ok(host @ HostPattern::Exact(_)) => host,
            Ok(HostPattern::Wildcard(_)) => {
                diagnostics.error_with(*location, "a portal has one host", "write it without `*`");
                return None;
            }
            Err(error) => {
                diagnostics.error(*location, format!("{error}, found `{}`", shortened(&written)));
                return None;
            }
        };
        let covers = |other: &HostPattern| *other == host || other.includes(&host);
        if let Some(shared) = of_api.iter().find(|claim| claim.value.host.as_ref().is_some_and(covers)) {
            diagnostics.error_with(
                // The tenant can change only what it has written itself.
                if location.is_inherited() { shared.location } else { *location },
                format!("the portal's host `{host}` also belongs to the match of {}", shared.value),
                "give the portal a host of its own, because the pages of a backend must not share its origin",
            );
            return None;
        }
        let claim = TenantMatch {
            host: Some(host),
            path_prefix: None,
            header: None,
            credential: None,
            port: None,
            is_portal: true,
            listener: None,
        };
        Some(Located { value: claim, location: *location })
    }
}

fn is_off(table: &Table<'_>, key: &str) -> bool {
    table.entry(key).is_some_and(|entry| entry.node.as_boolean() == Some(false))
}

fn title(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let written = text(diagnostics, node)?;
    if written.trim().is_empty()
        || written.chars().count() > TITLE_CHARS_MAX
        || written.contains(char::is_control)
    {
        mismatch(diagnostics, node, &format!("one line of 1 to {TITLE_CHARS_MAX} characters"));
        return None;
    }
    Some(written.into())
}

fn colour(diagnostics: &Diagnostics, node: &Node) -> Option<[u8; 3]> {
    let colour = node.as_text().and_then(|written| from_hex(written.strip_prefix('#')?));
    if colour.is_none() {
        mismatch(diagnostics, node, "`#` and six hexadecimal digits, such as \"#0b6bcb\"");
    }
    colour
}

/// Returns `None` after an error, and if documents are checked without their files.
fn logo(reader: &GateReader<'_>, node: &Node) -> Option<Logo> {
    let named = reader.file(node)?;
    let contents = named.file.contents;
    if contents.len() > LOGO_BYTES_MAX {
        let message = format!("`{}` has more than {} KiB", named.path, LOGO_BYTES_MAX / 1024);
        reader.diagnostics.error_with(node.location, message, "use a smaller image");
        return None;
    }
    let Some(content_type) = image_type(&contents) else {
        let message = format!("`{}` is not an image in PNG, JPEG, WebP or SVG", named.path);
        reader.diagnostics.error_with(node.location, message, "convert the logo to one of these formats");
        return None;
    };
    Some(Logo { content_type, contents, digest: named.file.digest })
}

/// The contents decide, so that no other file of the documents can be published as a logo.
fn image_type(contents: &[u8]) -> Option<&'static str> {
    let is_svg = |text: &str| text.trim_start().starts_with('<') && text.contains("<svg");
    match contents {
        [0x89, b'P', b'N', b'G', b'\r', b'\n', 0x1a, b'\n', ..] => Some("image/png"),
        [0xff, 0xd8, 0xff, ..] => Some("image/jpeg"),
        [b'R', b'I', b'F', b'F', _, _, _, _, b'W', b'E', b'B', b'P', ..] => Some("image/webp"),
        _ => decode(contents).is_ok_and(|text| is_svg(&text)).then_some("image/svg+xml"),
    }
}

keys! {
    /// The keys of `[portal]`.
    pub(super) struct PortalKeys;

    /// The portal's own host, in which `{id}` is the tenant's id. Required unless the plan has it.
    key host = text().optional().example("\"developers.acme.example\"");
    /// Who grants the scopes that developers request.
    fn approval: Approval = one_of(APPROVALS).or(Approval::Admin);
    /// The retention of the call log; `false` keeps only daily totals.
    key calls = duration(CALLS).or_false().optional().implied("7d").keep_spelling();
    /// Shows the reference of released APIs to visitors who have not signed in.
    fn public_reference: bool = boolean().or(false);
    /// The OpenID Connect provider through which developers sign in.
    key sign_in = table(sign_in::SignInKeys::KEYS).or_false();
    /// The title, of up to 80 characters.
    fn title: Option<Box<str>> = string(title).optional();
    /// An image file of up to 256 KiB.
    key logo = text();
    /// The accent colour, such as `#0b6bcb`.
    fn colour: Option<[u8; 3]> = string(colour).optional();
}

const APPROVALS: &[(&str, Approval)] = &[("admin", Approval::Admin), ("automatic", Approval::Automatic)];
const CALLS: RangeInclusive<Duration> = Duration::from_hours(24)..=Portal::CALLS_MAX;
const CALLS_DEFAULT: Duration = Duration::from_hours(7 * 24);
const TITLE_CHARS_MAX: usize = 80;
const LOGO_BYTES_MAX: usize = 256 * 1024;

#[cfg(test)]
mod tests;
