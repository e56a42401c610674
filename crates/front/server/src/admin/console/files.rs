//! The files of the page, which the bundler has written through the link `console/dist`. They are part of the binary.
//!
//! A file is compressed once, when it is first requested. Browsers ask whether their copy is current, so that they never use the
//! page of another release.

use std::hash::{DefaultHasher, Hasher};
use std::io::Write;
use std::sync::OnceLock;

use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::body::Bytes;
use hyper::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, ETAG, HeaderValue, IF_NONE_MATCH, VARY,
};
use hyper::{HeaderMap, StatusCode};

use super::guard::header;
use crate::admin::{HttpResponse, response, text};

/// A file of the page.
pub(super) struct PageFile {
    name: &'static str,
    content_type: &'static str,
    content: &'static [u8],
    prepared: OnceLock<Prepared>,
}

struct Prepared {
    gzip: Vec<u8>,
    etag: HeaderValue,
}

macro_rules! embed {
    ($name:literal, $content_type:literal) => {
        PageFile {
            name: $name,
            content_type: $content_type,
            content: include_bytes!(concat!("../../../console/", $name)),
            prepared: OnceLock::new(),
        }
    };
}

static FILES: [PageFile; 4] = [
    embed!("index.html", "text/html; charset=utf-8"),
    embed!("app.js", "text/javascript; charset=utf-8"),
    embed!("app.css", "text/css; charset=utf-8"),
    embed!("icon.svg", "image/svg+xml"),
];

/// The file with this path.
pub(super) fn find(path: &str) -> Option<&'static PageFile> {
    let name = if path == "/" { "index.html" } else { path.strip_prefix('/')? };
    FILES.iter().find(|file| file.name == name)
}

impl PageFile {
    /// The response to a request with these headers.
    pub(super) async fn respond(&'static self, request: &HeaderMap) -> HttpResponse {
        let prepared =
            tokio::task::spawn_blocking(|| self.prepared.get_or_init(|| prepare(self.content))).await;
        let Ok(Prepared { gzip, etag }) = prepared else {
            return text(StatusCode::SERVICE_UNAVAILABLE, "this node is stopping");
        };
        let encodings = header(request, ACCEPT_ENCODING.as_str()).unwrap_or_default();
        let mut answer = if request.get(IF_NONE_MATCH) == Some(etag) {
            response(StatusCode::NOT_MODIFIED, self.content_type, Bytes::new())
        } else if encodings.split(',').any(|encoding| encoding.trim() == "gzip") {
            let mut answer = response(StatusCode::OK, self.content_type, Bytes::from_static(gzip));
            answer.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            answer
        } else {
            response(StatusCode::OK, self.content_type, Bytes::from_static(self.content))
        };
        let headers = answer.headers_mut();
        headers.insert(ETAG, etag.clone());
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        headers.insert(VARY, HeaderValue::from_static("Accept-Encoding"));
        answer
    }
}

fn prepare(content: &[u8]) -> Prepared {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let gzip =
        encoder.write_all(content).and_then(|()| encoder.finish()).expect("writing to memory does not fail");
    let mut hasher = DefaultHasher::new();
    hasher.write(content);
    let etag =
        HeaderValue::try_from(format!("W/\"{:x}\"", hasher.finish())).expect("digits are valid in a header");
    Prepared { gzip, etag }
}
