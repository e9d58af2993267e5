//! `leasewarden dashboard`: a live page of all leaders. It only reads.
//!
//! One task follows the store, and keeps a board up to date. Each open page asks once a second for the part of the board that it shows.
//! So the store's load does not depend on the number of pages, and a page's load does not depend on the number of streams.
//!
//! | file | what it does |
//! |---|---|
//! | `follow` | reads the store, and starts again after a failure |
//! | `board` | remembers all streams, and how old that knowledge is |
//! | `stream` | **one stream: its time line, and whether it needs attention** |
//! | `view` | searches, sorts and counts the streams for a page |
//! | `commands` | the commands to copy, quoted for a shell |
//! | `routes` | the files, and the guard against other web pages |
//! | `page/` | what the browser runs. It has no build step |

mod board;
mod commands;
mod follow;
mod routes;
mod stream;
mod view;

use tokio::{net::TcpListener, sync::watch};

use self::board::Board;
pub(crate) use self::commands::{Commands, option};
use crate::{
    LockError, pages,
    streams::{Selection, Streams},
};

/// The streams that the page shows.
pub(crate) struct Dashboard {
    pub(crate) streams: Streams,
    pub(crate) selection: Selection,
    /// The store's name for people, without secrets.
    pub(crate) title: String,
    pub(crate) commands: Commands,
}

impl Dashboard {
    /// Serves the page, and calls `note` when the store begins or ceases to fail. Returns only if the store refuses the first read.
    pub(crate) async fn serve(self, listener: TcpListener, note: impl Fn(&str)) -> LockError {
        let (board, reader) = watch::channel(Board::default());
        tokio::spawn(pages::serve(
            listener,
            routes::routes(reader, self.title, self.commands),
        ));
        follow::follow(&self.streams, &self.selection, &board, note).await
    }
}
