//! The `Date` header of responses, to which SDKs adjust the time of their signatures.
//!
//! hyper would add one, but keeps its value until the clock has passed it. After a clock was set back, clients would
//! sign with the wrong time and be rejected.

use std::cell::RefCell;

use cairn_gateway_protocol::xml::format_http_date;
use cairn_storage_base::types::now_ms;
use http::{HeaderMap, HeaderValue, header};

thread_local! {
    /// A Unix second, and its text.
    static LAST_DATE: RefCell<(u64, HeaderValue)> = RefCell::new((0, format_http_date(0)));
}

pub(super) fn insert_date_header(headers: &mut HeaderMap) {
    let second = now_ms() / 1000;
    LAST_DATE.with_borrow_mut(|last| {
        if last.0 != second {
            *last = (second, format_http_date(second * 1000));
        }
        headers.insert(header::DATE, last.1.clone());
    });
}
