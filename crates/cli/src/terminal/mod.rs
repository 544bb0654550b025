//! The output that differs between a terminal and a pipe or file.
//!
//! `fit` lays tables out for a width, and `progress` draws the bar of a long wait.

pub mod fit;
pub mod progress;

use std::io;

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    pub columns: usize,
    pub rows: usize,
}

/// Returns the size of stdout, or `None` if stdout is not a terminal or reports no size.
pub fn stdout_size() -> Option<Size> {
    // Unit tests must not depend on the terminal in which they run.
    let size =
        rustix::termios::tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_col > 0 && !cfg!(test))?;
    Some(Size { columns: size.ws_col.into(), rows: size.ws_row.into() })
}

/// Returns false for a terminal that cannot move its cursor, such as an editor's shell window.
pub fn can_redraw() -> bool {
    std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}
