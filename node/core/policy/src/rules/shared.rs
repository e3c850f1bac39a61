//! What several policies use: the reader with its files, lists of networks, pages and redirects.

mod certificates;
mod descriptions;
mod feed;
mod feed_text;
mod file_reader;
pub(crate) mod files;
mod header_names;
mod list_file;
mod network_list;
mod own_response;
mod prefix;
mod reader;
mod whereabouts;

pub(crate) use certificates::{is_pem, read_pem};
pub use descriptions::CompiledApi;
pub use feed::{Feed, FeedLists, FeedName, FeedStage};
pub use feed_text::{FeedError, parse_feed};
pub use file_reader::DescriptionUse;
pub use header_names::is_managed_header;
pub(crate) use header_names::{has_name, header_name, is_interpreted_header, written_header_name};
pub(crate) use list_file::without_comment;
pub use network_list::NetworkList;
pub use own_response::{OwnResponse, Page, RequestUrl};
pub(crate) use own_response::{
    PLAIN_TEXT, accepts_html, read_page, read_redirect, redirect_target, remove_body_headers,
};
pub(crate) use prefix::replace_prefix;
pub(crate) use reader::{GateReader, TenantParts, canonical_text, is_feed, is_file};
pub use whereabouts::Whereabouts;

/// The header by which backends recognise a repeated request.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
