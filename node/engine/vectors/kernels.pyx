"""Distance kernels, and the conversion of floats to the stored formats.

The kernels use the vector types of GCC and Clang, which become SSE2 on amd64 and NEON on arm64. On amd64 a second set
uses AVX2 and is chosen at run time. Three builtins replace immintrin.h, which takes longer to compile than this module.
"""

from libc.float cimport FLT_MAX, FLT_MIN
from libc.math cimport copysign, fabsf, sqrt, sqrtf
from libc.stdint cimport int8_t
from libc.string cimport memcpy, memset

from node.engine.vectors.graph cimport FORMAT_BINARY, FORMAT_FLOAT32, FORMAT_INT8, METRIC_COSINE, METRIC_L2

cdef extern from * nogil:
    r"""
    #define KERNEL(name) static float name(const uint8_t *a, const uint8_t *b, size_t len)
    #define AT(type, at) (*(const type *) (at))
    typedef float loose_float __attribute__((aligned(1), may_alias));
    typedef uint64_t loose_word __attribute__((aligned(1), may_alias));
    #define float_at(floats, i) (((const loose_float *) (floats))[i])

    #define PRODUCT(type, i) (AT(type, a + (i)) * AT(type, b + (i)))
    #define SQUARE(type, i) ((AT(type, a + (i)) - AT(type, b + (i))) * (AT(type, a + (i)) - AT(type, b + (i))))
    #define UNROLLED(j, count) _Pragma("GCC unroll 8") for (int j = 0; j < (count); j++)
    /* Four sums, so that an addition does not wait for the one before it. Each has 32 bytes, in one register or in two.
       All processors then add in the same order, and get the same digits. */
    #define FLOAT_KERNEL(name, TERM, width) KERNEL(name) { \
        typedef float lanes __attribute__((vector_size(width), aligned(1), may_alias)); \
        enum { parts = 32 / width }; \
        float __attribute__((vector_size(width))) s[4 * parts], all; \
        float sum = 0; \
        size_t i = 0; \
        UNROLLED(j, 4 * parts) s[j] = (lanes) {0}; \
        for (; i + 128 <= len; i += 128) { UNROLLED(j, 4 * parts) s[j] += TERM(lanes, i + j * width); } \
        for (; i + 32 <= len; i += 32) { UNROLLED(j, parts) s[j] += TERM(lanes, i + j * width); } \
        for (; i < len; i += 4) sum += TERM(loose_float, i); \
        UNROLLED(j, parts) { \
            all = (s[j] + s[parts + j]) + (s[2 * parts + j] + s[3 * parts + j]); \
            for (i = 0; i < width / 4; i += 4) sum += (all[i] + all[i + 1]) + (all[i + 2] + all[i + 3]); \
        } \
        return sum; \
    }
    #define BIT_KERNEL(name) KERNEL(name) { \
        int sum = 0; \
        for (size_t i = 0; i < len; i += 8) sum += __builtin_popcountll(AT(loose_word, a + i) ^ AT(loose_word, b + i)); \
        return sum; \
    }

    FLOAT_KERNEL(dot_portable, PRODUCT, 16)
    FLOAT_KERNEL(l2_portable, SQUARE, 16)
    BIT_KERNEL(bits_portable)
    KERNEL(int8_portable) {
        int sum = 0;
        size_t i = 0;
        for (; i + 64 <= len; i += 64)  /* -O2 vectorises only loops of a known length */
            for (size_t j = 0; j < 64; j++) sum += PRODUCT(int8_t, i + j);
        for (; i < len; i++) sum += PRODUCT(int8_t, i);
        return sum;
    }

    #ifdef __x86_64__
    #define AVX2 __attribute__((target("avx2,popcnt")))
    AVX2 FLOAT_KERNEL(dot_avx2, PRODUCT, 32)
    AVX2 FLOAT_KERNEL(l2_avx2, SQUARE, 32)
    AVX2 BIT_KERNEL(bits_avx2)
    AVX2 KERNEL(int8_avx2) {
        typedef char bytes __attribute__((vector_size(32), aligned(1), may_alias));
        const short __attribute__((vector_size(32))) ones = {1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1};
        int __attribute__((vector_size(32))) sums = {0};
        int sum = 0;
        size_t i = 0;
        for (; i + 32 <= len; i += 32) {
            /* The instruction multiplies unsigned by signed bytes, so the sign of x moves to y. */
            bytes x = AT(bytes, a + i), y = __builtin_ia32_psignb256(AT(bytes, b + i), x);
            sums += __builtin_ia32_pmaddwd256(__builtin_ia32_pmaddubsw256(__builtin_ia32_psignb256(x, x), y), ones);
        }
        for (; i < len; i++) sum += PRODUCT(int8_t, i);
        for (i = 0; i < 8; i++) sum += sums[i];
        return sum;
    }
    #define CHOOSE(name, portable) \
        (!(portable) && __builtin_cpu_supports("avx2") ? name##_avx2 : name##_portable)
    #else
    #define CHOOSE(name, portable) name##_portable
    #endif
    #define dot_kernel(portable) CHOOSE(dot, portable)
    #define l2_kernel(portable) CHOOSE(l2, portable)
    #define bits_kernel(portable) CHOOSE(bits, portable)
    #define int8_kernel(portable) CHOOSE(int8, portable)
    """
    float float_at(const void *floats, size_t i)
    VectorKernel dot_kernel(bint portable)
    VectorKernel l2_kernel(bint portable)
    VectorKernel bits_kernel(bint portable)
    VectorKernel int8_kernel(bint portable)


cdef VectorKernel kernel_for(const VectorConfig *config, bint portable) noexcept nogil:
    if config.format == FORMAT_INT8:
        return int8_kernel(portable)
    if config.format == FORMAT_BINARY:
        return bits_kernel(portable)
    if config.metric == METRIC_L2:
        return l2_kernel(portable)
    return dot_kernel(portable)


cdef uint32_t encoded_bytes(const VectorConfig *config) noexcept nogil:
    if config.format == FORMAT_BINARY:
        return (config.dimensions + 63) // 64 * 8
    return config.dimensions if config.format == FORMAT_INT8 else config.dimensions * 4


cdef inline float _square(const void *floats, size_t i) noexcept nogil:
    return float_at(floats, i) * float_at(floats, i)


cdef float _norm(const void *floats, size_t dimensions) noexcept nogil:
    cdef float total = 0
    cdef double wide = 0
    cdef size_t i
    # Sum in groups of four, so that the rounding matches Redis. VEMB would show any difference.
    for i in range(0, dimensions - dimensions % 4, 4):
        total += _square(floats, i) + _square(floats, i + 1) + _square(floats, i + 2) + _square(floats, i + 3)
    for i in range(dimensions - dimensions % 4, dimensions):
        total += _square(floats, i)
    if FLT_MIN <= total <= FLT_MAX:
        return sqrtf(total)
    for i in range(dimensions):
        wide += <double> float_at(floats, i) * float_at(floats, i)
    return 1 if wide == 0 else <float> min(sqrt(wide), <double> FLT_MAX)


cdef StoredVector vector_encode(const VectorConfig *config, const void *floats, uint8_t *data) noexcept nogil:
    cdef StoredVector stored
    cdef size_t i, dimensions = config.dimensions
    cdef float norm = _norm(floats, dimensions) if config.metric == METRIC_COSINE else 1
    cdef float largest = 0, factor, value
    stored.data = data
    stored.norm = norm
    stored.scale = 1
    if config.borrows:
        stored.data = <const uint8_t *> floats
        stored.scale = 1 / norm
    elif config.format == FORMAT_BINARY:
        memset(data, 0, encoded_bytes(config))
        for i in range(dimensions):
            data[i >> 3] |= <int> (float_at(floats, i) > 0) << (i & 7)
    elif config.format == FORMAT_INT8:
        for i in range(dimensions):
            largest = max(largest, fabsf(float_at(floats, i)))
        stored.scale = largest / norm
        factor = <float> 127 / stored.scale if largest > 0 else 0
        for i in range(dimensions):
            value = float_at(floats, i) / norm * factor
            data[i] = <uint8_t> <int> (value + copysign(0.5, value))
    else:
        for i in range(dimensions):
            (<float *> data)[i] = float_at(floats, i) / norm
    return stored


cdef void vector_decode(const VectorConfig *config, const StoredVector *stored, float *floats) noexcept nogil:
    cdef size_t i
    if config.borrows:
        memcpy(floats, stored.data, encoded_bytes(config))
        return
    for i in range(config.dimensions):
        if config.format == FORMAT_FLOAT32:
            floats[i] = float_at(stored.data, i) * stored.norm
        elif config.format == FORMAT_INT8:
            floats[i] = <int8_t> stored.data[i] * stored.scale / <float> 127 * stored.norm
        else:
            floats[i] = 1 if stored.data[i >> 3] >> (i & 7) & 1 else -1
