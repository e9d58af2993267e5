//! `leasewarden dashboard`: a live page of all leaders. It only reads.
//!
//! One task follows the store, and keeps a board up to date. Each open page asks once a second for the part of the board that it shows.
//! So the store's load does not depend on the number of pages, and a page's load does not depend on the number of streams.
//!
//! | file | what it does |
//! |---|---|
//! | `args` | the arguments, and the help |
//! | `start` | starts the server, and names the store |
//! | `follow` | reads the store and the declared streams, and starts again after a failure |
//! | `board` | remembers all streams, and how old that knowledge is |
//! | `entry` | one stream, with all leaders that were seen |
//! | `attention` | **decides which streams come first**. Their states come from `observe` |
//! | `view` | filters, sorts and counts the streams for a page |
//! | `commands` | the commands to copy, quoted for a shell |
//! | `routes` | the files, and the guard against other web pages |
//! | `page/` | what the browser runs. It has no build step |

mod args;
mod attention;
mod board;
mod commands;
mod entry;
mod follow;
mod routes;
mod start;
mod view;

pub(super) use args::Args;
pub(super) use start::run;
