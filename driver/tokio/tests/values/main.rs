//! Tests of which values a typed state can hold, with the crates that users have. They are a program of their own,
//! because serde_json's `PartialEq` for numbers would break type inference in other tests.

mod builds;
mod data_model;
mod reference;
