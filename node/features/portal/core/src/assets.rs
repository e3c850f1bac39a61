//! The embedded browser files, and the policy that confines pages to them.

use std::borrow::Cow;
use std::io::Write;
use std::sync::OnceLock;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::theme;

/// The response for a browser file. It varies with `Accept-Encoding`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Asset {
    pub content_type: &'static str,
    pub cache_control: &'static str,
    pub is_gzip: bool,
    pub body: Cow<'static, [u8]>,
}

pub(crate) struct File {
    name: &'static str,
    contents: &'static [u8],
    /// The version of its package; `None` for our own files, whose version is a checksum.
    release: Option<&'static str>,
    gzip: OnceLock<Option<Vec<u8>>>,
}

/// Returns the file with a name. The first call that accepts gzip compresses it, which can take 50 ms.
///
/// Browsers keep it for a year only if `query` names this version, because another node may have rendered the page.
pub fn find(name: &str, query: &str, accepts_gzip: bool) -> Option<Asset> {
    let caching =
        |version: &str| if query.strip_prefix("v=") == Some(version) { IMMUTABLE } else { "no-cache" };
    let content_type = match name.rsplit_once('.')?.1 {
        "css" => "text/css; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        _ => "text/plain; charset=utf-8",
    };
    if let Some(colour) = name.strip_prefix("theme-").and_then(|rest| rest.strip_suffix(".css")) {
        let body = theme::style_sheet(theme::parse_hex(colour)?).into_bytes();
        return Some(Asset {
            content_type,
            cache_control: caching(&checksum(&body)),
            is_gzip: false,
            body: body.into(),
        });
    }
    let file: &'static File = FILES.into_iter().find(|file| file.name == name)?;
    let gzip = if accepts_gzip { file.gzip.get_or_init(|| compress(file.contents)).as_deref() } else { None };
    let body = gzip.unwrap_or(file.contents).into();
    Some(Asset { content_type, cache_control: caching(&file.version()), is_gzip: gzip.is_some(), body })
}

/// Returns the `Content-Security-Policy` of a page. That of an API may also connect to `api_origin`.
pub fn content_security_policy(api_origin: Option<&str>) -> String {
    let is_plain =
        |origin: &&str| origin.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":/.-_[]".contains(&byte));
    let api = api_origin.filter(is_plain).map(|origin| format!(" {origin}")).unwrap_or_default();
    // Both libraries have their icons in `data:` URLs, and Swagger UI shows images in responses from `blob:` URLs.
    format!(
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data: blob:; connect-src 'self'{api}; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    )
}

pub(crate) fn theme_link(colour: Option<[u8; 3]>) -> String {
    let colour = colour.unwrap_or(theme::DEFAULT);
    format!("/assets/theme-{}.css?v={}", theme::hex(colour), checksum(theme::style_sheet(colour).as_bytes()))
}

impl File {
    const fn new(name: &'static str, release: Option<&'static str>, contents: &'static [u8]) -> Self {
        Self { name, contents, release, gzip: OnceLock::new() }
    }

    pub(crate) fn link(&self) -> String {
        format!("/assets/{}?v={}", self.name, self.version())
    }

    fn version(&self) -> String {
        self.release.map_or_else(|| checksum(self.contents), str::to_owned)
    }
}

fn checksum(contents: &[u8]) -> String {
    format!("{:08x}", crc32fast::hash(contents))
}

fn compress(contents: &[u8]) -> Option<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(4));
    encoder.write_all(contents).ok()?;
    encoder.finish().ok()
}

const IMMUTABLE: &str = "public, max-age=31536000, immutable";
const PICO_RELEASE: Option<&str> = Some("2.1.1");
const SWAGGER_RELEASE: Option<&str> = Some("5.36.0");

pub(crate) static PICO: File =
    File::new("pico.css", PICO_RELEASE, include_bytes!("../browser/pico/pico.conditional.min.css"));
pub(crate) static SWAGGER_CSS: File =
    File::new("swagger-ui.css", SWAGGER_RELEASE, include_bytes!("../browser/swagger-ui/swagger-ui.css"));
pub(crate) static SWAGGER_JS: File = File::new(
    "swagger-ui-bundle.js",
    SWAGGER_RELEASE,
    include_bytes!("../browser/swagger-ui/swagger-ui-bundle.js"),
);
/// The first line of the bundle refers to it.
static SWAGGER_NOTICES: File = File::new(
    "swagger-ui-bundle.js.LICENSE.txt",
    SWAGGER_RELEASE,
    include_bytes!("../browser/swagger-ui/swagger-ui-bundle.js.LICENSE.txt"),
);
pub(crate) static PORTAL_CSS: File = File::new("portal.css", None, include_bytes!("../browser/portal.css"));
pub(crate) static API_CSS: File = File::new("api.css", None, include_bytes!("../browser/api.css"));
pub(crate) static API_JS: File = File::new("api.js", None, include_bytes!("../browser/api.js"));
pub(crate) static COPY_JS: File = File::new("copy.js", None, include_bytes!("../browser/copy.js"));
static FILES: [&File; 8] =
    [&PICO, &SWAGGER_CSS, &SWAGGER_JS, &SWAGGER_NOTICES, &PORTAL_CSS, &API_CSS, &API_JS, &COPY_JS];

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::path::Path;

    use aws_lc_rs::digest::{SHA256, digest};

    use super::*;

    fn follow(link: &str, accepts_gzip: bool) -> Asset {
        let (name, query) = link.strip_prefix("/assets/").unwrap().split_once('?').unwrap();
        find(name, query, accepts_gzip).unwrap()
    }

    #[test]
    fn the_libraries_are_unchanged() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("browser");
        let mut checked = Vec::new();
        for line in include_str!("../browser/SHA256SUMS").lines() {
            let (expected, path) = line.split_once("  ").unwrap();
            let contents = std::fs::read(directory.join(path)).unwrap();
            let bytes = (0..64).step_by(2).map(|at| u8::from_str_radix(&expected[at..at + 2], 16).unwrap());
            assert_eq!(digest(&SHA256, &contents).as_ref(), bytes.collect::<Vec<_>>(), "{path}");
            checked.push(contents);
        }
        for file in FILES {
            let Some(release) = file.release else { continue };
            assert!(checked.iter().any(|contents| contents == file.contents), "{} has no digest", file.name);
            assert!(include_str!("../browser/README.md").contains(&format!("| {release} |")));
        }
    }

    #[test]
    fn only_the_linked_version_is_cached_for_long() {
        for link in FILES.map(File::link).into_iter().chain([theme_link(Some([0, 1, 0xfe]))]) {
            assert_eq!(follow(&link, false).cache_control, IMMUTABLE, "{link}");
            assert_eq!(follow(&format!("{link}0"), false).cache_control, "no-cache", "{link}");
        }
        for name in ["", "../portal.css", "theme-fff.css", "theme-+fffff.css", "theme-ffffffff.css"] {
            assert_eq!(find(name, "", true), None, "{name}");
        }
    }

    #[test]
    fn compressed_files_have_the_same_contents() {
        let asset = follow(&PORTAL_CSS.link(), true);
        let mut contents = Vec::new();
        flate2::read::GzDecoder::new(&*asset.body).read_to_end(&mut contents).unwrap();
        assert!(asset.is_gzip && contents == PORTAL_CSS.contents);
    }

    #[test]
    fn an_origin_cannot_extend_the_policy() {
        assert!(
            content_security_policy(Some("https://a.example:8443"))
                .contains("'self' https://a.example:8443;")
        );
        assert_eq!(content_security_policy(Some("https://a; script-src *")), content_security_policy(None));
        assert!(content_security_policy(None).contains("script-src 'self'; style-src 'self';"));
    }
}
