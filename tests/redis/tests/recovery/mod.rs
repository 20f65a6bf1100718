//! The logic of the recovery pause, which both clients share. These tests wait for seconds.

mod false_alarms;
mod holes;
mod users;
