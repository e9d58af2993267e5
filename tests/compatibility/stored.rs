//! All stored data opens whole in every later release. These tests load what earlier commits have really written, and let this version
//! work with it. `fixtures/README.md` describes the data, and says how to add a format.

mod fixture;
mod followers;
mod kubernetes;
mod load;
mod locks;
