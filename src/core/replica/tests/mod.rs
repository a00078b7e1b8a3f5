//! Replicas over real cores, in memory.

mod ahead;
mod cluster;
mod lag;
mod one;
mod seams;
mod three;
mod ticks;
mod time;
mod versions;
mod work;
