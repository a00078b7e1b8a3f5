# How .ci/run and .ci/release build for tests. They share it, so that each reuses what the other has built.
export CARGO_TERM_COLOR=never
# A checkout is built once here. Incremental state, line tables and optimization across the pieces of a crate only cost time.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 CARGO_PROFILE_DEV_LTO=off
# Fewer pieces compile fewer copies of inline functions, and the simulator runs faster.
export CARGO_PROFILE_DEV_CODEGEN_UNITS=2
