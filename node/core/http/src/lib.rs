//! HTTP without I/O: headers, HTTP/1.1 and HTTP/3 messages, paths, limits of HTTP/2 and the PROXY protocol.

pub mod boundaries;
pub mod forward_proxy;
pub mod frame_meter;
pub mod headers;
pub mod http1;
pub mod http2_windows;
pub mod http3;
pub mod path;
pub mod path_prefix;
pub mod proxy_protocol;
pub mod url;
