//! Chooses the instruction set for a loop at run time. The binary itself runs on every processor of its architecture.

/// Runs `work` with AVX2 and BMI2 if the processor has them. The results are the same, because Rust never fuses floating-point operations.
///
/// Only inlined code gains, so `work` and the functions that it calls need `#[inline(always)]`.
#[inline(always)]
pub fn vectorized<T>(work: impl FnOnce() -> T) -> T {
    #[cfg(target_arch = "x86_64")]
    if let Some(avx2) = fearless_simd::Level::new().as_avx2() {
        return fearless_simd::Simd::vectorize(avx2, work);
    }
    work()
}
