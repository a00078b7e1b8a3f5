//! Whole clusters on the simulator. All these tests are one program, so that they are linked once.

mod app;
mod clusters;
mod golden;
mod health;
mod lab;
mod runs;
mod storage_rows;
mod support;
mod test_cluster;
