//! Translates the snippets that only change headers, keep clients out or respond. Any other may restrict access.

use super::annotations::Annotations;
use super::variables::Variables;
use crate::model::{Action, Rule, Table};

mod access_list;
mod headers;
mod reply;
mod selector;
mod syntax;

use access_list::AccessList;
use headers::{HeaderChanges, is_sent_anyway};
use reply::Reply;
use selector::Selector;
use syntax::Directive;

/// `configuration-snippet` or `server-snippet`.
#[derive(Default)]
pub(super) struct Snippet {
    headers: HeaderChanges,
    access_list: AccessList,
    /// In the order in which they apply.
    exits: Vec<Exit>,
    differences: Vec<String>,
}

/// A response that a snippet gives by itself, without a backend, and the requests that get it.
struct Exit {
    selector: Selector,
    reply: Reply,
    headers: HeaderChanges,
    access_list: AccessList,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum SnippetError {
    #[error(
        "expected up to 16 KiB of directives that end with `;`, and no blocks but one level of `if` and `location`"
    )]
    Syntax,
    #[error("its directive {position}, `{name:.64}`, is not supported in this form, and may restrict access")]
    Unsupported { position: usize, name: String },
    #[error("it responds in more than {} places", EXITS_MAX)]
    TooManyExits,
    #[error("a snippet cannot test the host of a wildcard, or the path of a regular expression")]
    Selector,
}

impl Snippet {
    /// Reads an annotation, which may be missing. If it is not understood, closes all paths and returns `None`.
    pub(super) fn read(annotations: &mut Annotations<'_>, name: &str) -> Option<Self> {
        let parsed = Self::parse(annotations.text(name).unwrap_or_default(), name == SERVER_SNIPPET);
        let snippet = parsed.map_err(|error| annotations.close(name, &error.to_string())).ok()?;
        let of_exits = snippet.exits.iter().flat_map(|exit| &exit.headers.differences);
        for difference in snippet.differences.iter().chain(&snippet.headers.differences).chain(of_exits) {
            annotations.differ(format!("`{name}`: {difference}"));
        }
        if snippet.headers.changes_input && annotations.has("auth-url") {
            annotations.differ(format!("`{name}`: the authorizer gets the client's headers unchanged"));
        }
        Some(snippet)
    }

    /// Returns whether it keeps any request from backends.
    pub(super) fn restricts(&self) -> bool {
        self.restricts_networks() || !self.exits.is_empty()
    }

    pub(super) fn responds(&self) -> bool {
        !self.exits.is_empty()
    }

    pub(super) fn restricts_networks(&self) -> bool {
        self.access_list.restricts()
    }

    /// Returns the request headers that it fills from a client's certificate, as the table `certificate_headers`.
    pub(super) fn certificate_headers(&self) -> &Table {
        &self.headers.of_certificate
    }

    /// Tells backends that the client has no certificate, whatever it claims.
    pub(super) fn clear_certificate_headers(&mut self) {
        self.headers.request.insert("ssl-client-verify".to_owned(), "NONE".into());
        for name in ["ssl-client-subject-dn", "ssl-client-issuer-dn", "ssl-client-cert"] {
            self.headers.request.insert(name.to_owned(), false.into());
        }
    }

    pub(super) fn add_networks(&self, policies: &mut Table) {
        self.access_list.apply(policies);
    }

    pub(super) fn add_headers(&self, variables: &Variables, rule: &mut Rule) {
        self.headers.apply(variables, rule);
    }

    /// Returns the rules that answer some of the requests of `all`, whose action does not matter.
    pub(super) fn exits(&self, variables: &Variables, all: &Rule) -> Result<Vec<Rule>, SnippetError> {
        let mut rules = Vec::new();
        for exit in &self.exits {
            let mut rule = all.clone();
            if exit.selector.narrow(&mut rule).ok_or(SnippetError::Selector)? {
                let respond = exit.reply.respond(&rule.condition.replaceable_path());
                rule.action = Action::Respond(respond.ok_or(SnippetError::Selector)?);
                exit.access_list.apply(&mut rule.policies);
                exit.headers.apply(variables, &mut rule);
                rules.push(rule);
            }
        }
        Ok(rules)
    }

    fn parse(text: &str, is_for_server: bool) -> Result<Self, SnippetError> {
        let mut snippet = Self::default();
        read_directives(text, |words, block| match words {
            // No location inherits these, because each has its own.
            ["proxy_set_header", ..] if is_for_server => Some(()),
            _ => snippet.add(words, block),
        })?;
        if is_for_server && Variables::NAMES.into_iter().any(|name| text.contains(&format!("${name}"))) {
            snippet.differences.push("the names of the Ingress and its Service are empty here".to_owned());
        }
        let has_markup = |exit: &Exit| {
            matches!(&exit.reply, Reply::Text(_, body) if body.trim_start().starts_with('<'))
                && !exit.headers.has_type()
        };
        if !snippet.headers.has_type() && snippet.exits.iter().any(has_markup) {
            snippet.differences.push("`return` sends plain text; set its `Content-Type`".to_owned());
        }
        snippet.exits.sort_by_cached_key(|exit| exit.selector.priority());
        if snippet.exits.len() > EXITS_MAX { Err(SnippetError::TooManyExits) } else { Ok(snippet) }
    }

    fn add(&mut self, words: &[&str], block: &[Directive]) -> Option<()> {
        match *words {
            [verb @ ("allow" | "deny"), clients] => self.access_list.add(verb == "allow", clients)?,
            ["return" | "rewrite", ..] => {
                let (selector, reply) = Reply::read(words)?;
                let (headers, access_list) = (HeaderChanges::default(), AccessList::default());
                self.exits.push(Exit { selector, reply, headers, access_list });
            }
            ["if", ..] if block.iter().all(only_changes_response) => {
                self.differences.push("an `if` that only changes responses is ignored".to_owned());
            }
            ["if", ref arguments @ ..] => {
                let selector = Selector::of_if(arguments, &mut self.differences)?;
                self.exits.push(Exit::read(selector, block)?);
            }
            ["location", ref arguments @ ..] => {
                self.exits.push(Exit::read(Selector::of_location(arguments)?, block)?);
            }
            ["access_by_lua_block", code] if only_copies_cookie(code) => {}
            _ if is_listed(NEEDLESS, words) || matches!(words, ["ssl_verify_client", "off"]) => {}
            [name, ..] if is_listed(HARMLESS, words) => {
                self.differences.push(format!("`{name:.64}` is ignored"));
            }
            _ => self.headers.read_for_response(words).or_else(|| self.headers.read_for_request(words))?,
        }
        Some(())
    }
}

impl Exit {
    fn read(selector: Selector, block: &[Directive]) -> Option<Self> {
        let (mut headers, mut access_list) = (HeaderChanges::default(), AccessList::default());
        let mut reply = None;
        for words in block.iter().map(Directive::words) {
            match words[..] {
                [verb @ ("allow" | "deny"), clients] => access_list.add(verb == "allow", clients)?,
                ["internal"] => reply = Some(Reply::Status(404)),
                ["return" | "rewrite", ..] => {
                    let (Selector::All, own) = Reply::read(&words)? else { return None };
                    reply.get_or_insert(own);
                }
                ["default_type", media_type] => {
                    headers
                        .read_for_response(&["more_set_headers", &format!("content-type: {media_type}")])?;
                }
                _ if is_listed(NEEDLESS, &words) => {}
                [name, ..] if is_listed(HARMLESS, &words) => {
                    headers.differences.push(format!("`{name:.64}` is ignored"));
                }
                _ => headers.read_for_response(&words)?,
            }
        }
        match reply {
            // nginx returns before it checks the client.
            Some(reply) => Some(Self { selector, reply, headers, access_list: AccessList::default() }),
            // Such a location has no backend for the clients that it allows.
            None => access_list.restricts().then_some(Self {
                selector,
                reply: Reply::Status(404),
                headers,
                access_list,
            }),
        }
    }
}

/// Checks that an `auth-snippet` only sets what authorizers get anyway.
pub(super) fn check_for_authorizer(text: &str) -> Result<(), SnippetError> {
    read_directives(text, |words, _| {
        let ["proxy_set_header", name, value] = *words else {
            return is_listed(NEEDLESS, words).then_some(());
        };
        let is_sent = match name.to_ascii_lowercase().as_str() {
            "host" => false,
            "content-length" => value.is_empty(),
            "x-forwarded-method" | "x-original-method" => value == "$request_method",
            "x-forwarded-uri" => value == "$request_uri",
            "x-original-url" => {
                ["$scheme://$http_host$request_uri", "$scheme://$host$request_uri"].contains(&value)
            }
            name => is_sent_anyway(name, value),
        };
        is_sent.then_some(())
    })
}

/// Passes the words and the block of each directive to `read`, which returns `None` if it is not supported.
fn read_directives(
    text: &str,
    mut read: impl FnMut(&[&str], &[Directive]) -> Option<()>,
) -> Result<(), SnippetError> {
    for (position, directive) in (1..).zip(syntax::parse(text).ok_or(SnippetError::Syntax)?) {
        let words = directive.words();
        read(&words, &directive.block)
            .ok_or_else(|| SnippetError::Unsupported { position, name: words[0].to_owned() })?;
    }
    Ok(())
}

fn only_changes_response(directive: &Directive) -> bool {
    let words = directive.words();
    is_listed(HARMLESS, &words) || HeaderChanges::default().read_for_response(&words).is_some()
}

/// Recognizes the code with which users of oauth2-proxy pass on the second part of its cookie. Nodes pass on all cookies.
fn only_copies_cookie(code: &str) -> bool {
    let code: String = code.split_ascii_whitespace().collect();
    let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || "_-".contains(letter);
    let parts = ["ifngx.var.", "~=\"\"thenngx.header[\"Set-Cookie\"]=\"", "=\"..ngx.var."];
    let rest = parts
        .into_iter()
        .try_fold(code.as_str(), |rest, part| Some(rest.strip_prefix(part)?.trim_start_matches(is_in_name)));
    rest == Some("..ngx.var.auth_cookie:match(\"(;.*)\")end")
}

/// Returns whether a directive begins with one of the words in `beginnings`.
fn is_listed(beginnings: &str, words: &[&str]) -> bool {
    words.first().is_some_and(|name| beginnings.split(' ').any(|start| name.starts_with(start)))
}

pub(super) const CONFIGURATION_SNIPPET: &str = "configuration-snippet";
pub(super) const SERVER_SNIPPET: &str = "server-snippet";
/// The directives whose absence clients and backends do not notice.
const NEEDLESS: &str = "chunked_transfer_encoding client_body_buffer_size client_header_buffer_size http2_max_ \
    large_client_header_buffers log_not_found proxy_buffer proxy_busy_buffers_size proxy_cache_bypass \
    proxy_headers_hash_ proxy_http_version proxy_max_temp_file_size proxy_no_cache proxy_pass_header \
    proxy_ssl_server_name server_tokens tcp_no";
/// Those that have an effect, but decide about nobody's access.
const HARMLESS: &str = "absolute_redirect access_log brotli charset client_body_timeout client_header_timeout \
    client_max_body_size default_type error_log etag expires grpc_read_timeout grpc_send_timeout gzip \
    ignore_invalid_headers keepalive_ proxy_cache proxy_connect_timeout proxy_cookie_ proxy_ignore_ \
    proxy_intercept_errors proxy_next_upstream proxy_read_timeout proxy_redirect proxy_request_buffering \
    proxy_send_timeout proxy_ssl_name send_timeout sub_filter underscores_in_headers";
const EXITS_MAX: usize = 32;
