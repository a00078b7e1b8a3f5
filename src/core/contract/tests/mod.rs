//! Wrong drivers and stores, each of which must be named by its rule, and unusual correct ones, which must pass.

mod bare;
mod nodes;
mod stores;
