//! Serves the web console: `/` and the files under `/console/`. See `docs/monitor.md`.
//!
//! The console is plain JavaScript modules and CSS, which are compiled into the binary as they are. It uses only the
//! REST API. Its files hold no data, so they need no API key. They are in `crates/server/console/`:
//!
//! - `main.js` signs in and routes, and `api.js` sends every request.
//! - `pages/` has one module for each page or tab, and `actions/` has the dialogs that change something.
//! - `stage.js` and `filters.js` interpret a link's state and filters, and `types.js` has the types of the bodies.
//! - `ui/` builds elements. It inserts every string as a text node.

use axum::Router;
use axum::extract::Path;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use operations::error::ApiError;

use crate::api::response::ErrorResponse;

const PAGE_PATH: &str = "/";
const FILE_PATH: &str = "/console/{*name}";
/// The templates of the console's routes.
pub const PATHS: [&str; 2] = [PAGE_PATH, FILE_PATH];

/// The page may load only this node's files, may not be framed, and cannot turn a string into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
     connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
     require-trusted-types-for 'script'; trusted-types 'none'";

macro_rules! files {
    ($($name:literal,)*) => { &[$(($name, include_str!(concat!("../../console/", $name))),)*] };
}

/// The name and the text of each file under `/console/`.
const FILES: &[(&str, &str)] = files![
    "actions/advice.js",
    "actions/create.js",
    "actions/deletions.js",
    "actions/dialog.js",
    "actions/filters.js",
    "actions/links.js",
    "actions/mirrors.js",
    "actions/operations.js",
    "actions/repair.js",
    "actions/rescue.js",
    "actions/progress.js",
    "actions/verdict.js",
    "api.js",
    "filters.js",
    "icon.svg",
    "main.js",
    "pages/clusters.js",
    "pages/doctor.js",
    "pages/events.js",
    "pages/fleet.js",
    "pages/link-checklist.js",
    "pages/link-filters.js",
    "pages/link-marks.js",
    "pages/link-operation.js",
    "pages/link-schemas.js",
    "pages/link-syncs.js",
    "pages/link-topics.js",
    "pages/link.js",
    "pages/login.js",
    "pages/overview.js",
    "pages/topic.js",
    "stage.js",
    "style/components.css",
    "style/layout.css",
    "style/theme.css",
    "types.js",
    "ui/chart.js",
    "ui/dom.js",
    "ui/format.js",
    "ui/operation.js",
    "ui/readiness.js",
    "ui/remarks.js",
    "ui/table.js",
    "ui/topology.js",
    "ui/widgets.js",
];

pub fn routes() -> Router {
    let page = || async { respond("text/html; charset=utf-8", include_str!("../../console/index.html")) };
    Router::new().route(PAGE_PATH, get(page)).route(FILE_PATH, get(file))
}

async fn file(Path(name): Path<String>) -> Response {
    let Some((_, text)) = FILES.iter().find(|(known, _)| *known == name) else {
        let message = "the console has no such file; reload the page";
        return ErrorResponse(ApiError::not_found(message)).into_response();
    };
    let media_type = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    respond(media_type, text)
}

fn respond(media_type: &'static str, text: &'static str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, media_type),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_FRAME_OPTIONS, "DENY"),
        (header::REFERRER_POLICY, "same-origin"),
    ];
    (headers, text).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_imported_module_is_served() {
        let mut imports = 0;
        for (name, text) in FILES {
            let folder = name.rsplit_once('/').map_or(String::new(), |(folder, _)| format!("{folder}/"));
            for rest in text.split(" from '.").skip(1) {
                let path = rest.split('\'').next().expect("a path");
                let target = match path.strip_prefix("./") {
                    Some(in_parent) => in_parent.to_owned(),
                    None => format!("{folder}{}", path.trim_start_matches('/')),
                };
                assert!(FILES.iter().any(|(known, _)| *known == target), "{name} imports {target}");
                imports += 1;
            }
        }
        assert!(imports > 0);
    }
}
