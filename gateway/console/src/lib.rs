//! The web console: server-rendered pages. A page gets its data from S3 and IAM on behalf of the logged-in user, with
//! normal authorization ([`ConsoleRequest`]), so it shows nothing that a client could not see. The server has already
//! checked the login and the request's origin.
//!
//! Each page has one URL. A form posted to it names the action in the field `do`. On success the browser is redirected;
//! on failure it gets the page again with the error.

mod administration;
mod buckets;
mod confirm;
mod cookies;
mod delete;
mod editor;
mod exposure;
mod form;
mod formatting;
mod frame;
mod icons;
pub mod language;
mod menu;
mod object;
mod objects;
mod overwrite;
mod page;
mod quick_start;
mod recovery;
mod routes;
mod selection;
mod settings;
mod timeline;
mod transfer;
mod usage;

pub use self::frame::InMemoryPage;

pub use cairn_gateway_console_calls::call::{ConsoleRequest, LoggedInUser, read_form};

pub use self::cookies::request_cookies;
pub use self::form::CSRF_TOKEN;
pub use self::frame::{redirect_page, render_error_page, render_login_page, serve_asset};
use self::page::{CONSOLE_ROOT, ConsolePage, FormOutcome, console_url, param_values};
pub use self::page::{MAX_FORM_LEN, is_console_url};
pub use self::routes::routes;
