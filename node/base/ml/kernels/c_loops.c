/* The optional C versions of numpy_loops.py. Both must give the same bits.
 *
 * The loops allocate nothing, contain no cryptography, and take no length or index from a peer's bytes. checked.py
 * validates the arguments. The bindings below check the lengths again, so that memory safety depends on this file alone.
 * pyproject.toml has the compiler's flags: integers must wrap, and no multiplication may be fused with an addition.
 */
#define PY_SSIZE_T_CLEAN
#define Py_LIMITED_API 0x030E0000
#include <Python.h>

#include <float.h>
#include <math.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#if __BYTE_ORDER__ != __ORDER_LITTLE_ENDIAN__ || FLT_EVAL_METHOD == 1 || FLT_EVAL_METHOD == 2 || defined(__FAST_MATH__)
#error "These loops need little-endian integers and strict IEEE 754 arithmetic. Lepton will use NumPy instead."
#endif

#if defined(__x86_64__) && defined(__GLIBC__) && __has_attribute(target_clones) && !defined(WITHOUT_AVX2)
#define LOOP __attribute__((target_clones("avx2", "default"))) static
#else
#define LOOP static
#endif

/* Inlining gives a helper the instruction set of its loop. */
#define INLINE static inline __attribute__((always_inline))

#ifdef __clang__
#define INDEPENDENT _Pragma("clang loop vectorize(assume_safety)")
#define SHUFFLE(vector, ...) __builtin_shufflevector(vector, vector, __VA_ARGS__)
#else
#define INDEPENDENT _Pragma("GCC ivdep")
#define SHUFFLE(vector, ...) __builtin_shuffle(vector, (bytes16){__VA_ARGS__})
#endif

/* Arrays may be views of messages or files, at any offset. */
#define UNALIGNED __attribute__((aligned(1), may_alias))
typedef float f32 UNALIGNED;
typedef double f64 UNALIGNED;
typedef uint16_t u16 UNALIGNED;
typedef int16_t i16 UNALIGNED;
typedef int32_t i32 UNALIGNED;
typedef int64_t i64 UNALIGNED;
typedef uint8_t bytes16 __attribute__((vector_size(16))) UNALIGNED;
typedef int32_t words4 __attribute__((vector_size(16))) UNALIGNED;

typedef union { float value; int32_t bits; } Single;
typedef union { double value; int64_t bits; } Double;
typedef struct { int32_t changed, small, large; float peak; } Changes;

#define LARGER(a, b) ((a) > (b) ? (a) : (b))
#define SMALLER(a, b) ((a) < (b) ? (a) : (b))
#define EXPONENT_BITS 0x7f800000
#define SPARE_BITS 10 /* of an int32 with a 22-bit value */

/* These integers are ordered like the magnitudes, with NaN last. Unlike that of floats, their maximum is vectorized. */
static inline int32_t magnitude(float value) { return (Single){value}.bits & INT32_MAX; }
static inline int64_t wide_magnitude(double value) { return (Double){value}.bits & INT64_MAX; }
static inline float from_bits(int32_t bits) { return (Single){.bits = bits}.value; }

/* Rounds half to even: the addition pushes the fraction out of the mantissa. Unlike a cast, it is defined for NaN. */
static inline int32_t nearest(double value) { return (int32_t)(Double){value + 0x1.8p52}.bits; }

LOOP double quantize(const f32 *base, const f32 *new, double scale, i32 *restrict out, Py_ssize_t size) {
    int64_t peak = 0;
    for (Py_ssize_t i = 0; i < size; i++) {
        double change = (double)new[i] - base[i];
        peak = LARGER(peak, wide_magnitude(change));
        out[i] = nearest(change * scale);
    }
    return (Double){.bits = peak}.value;
}

/* The slower version, for the rare block that needs it. Returns the number of clipped values. */
LOOP Py_ssize_t quantize_clipped(
    const f32 *base, const f32 *new, double scale, double low, double high, i32 *restrict out, Py_ssize_t size
) {
    Py_ssize_t clipped = 0;
    for (Py_ssize_t i = 0; i < size; i++) {
        double steps = rint(((double)new[i] - base[i]) * scale);
        double limited = SMALLER(LARGER(steps, low), high);
        clipped += limited != steps;
        out[i] = nearest(limited);
    }
    return clipped;
}

LOOP int dither(
    const f32 *base, const f32 *new, const i16 *noise, float width_min, double low, double high, double scale,
    i32 *restrict out, Py_ssize_t size
) {
    int32_t peak = 0;
    for (Py_ssize_t i = 0; i < size; i++) {
        float change = new[i] - base[i];
        float spacing = from_bits(magnitude(new[i]) & EXPONENT_BITS) * FLT_EPSILON;
        float width = from_bits(LARGER(magnitude(spacing), magnitude(width_min)) & -(change != 0));
        double dithered = (double)change + (noise[i] + 0.5f) * 0x1p-16f * width;
        dithered = LARGER(dithered, low);
        dithered = SMALLER(dithered, high);
        out[i] = nearest(dithered * scale);
        peak = LARGER(peak, magnitude(change));
    }
    return peak < EXPONENT_BITS;
}

LOOP Changes measure(const f32 *base, const f32 *new, float step, float limit, Py_ssize_t size) {
    int32_t unchanged = 0, small = 0, large = 0, peak = 0;
    for (Py_ssize_t i = 0; i < size; i++) {
        float change = fabsf(new[i] - base[i]);
        unchanged += change == 0;
        small += change < step;
        large += change > limit;
        peak = LARGER(peak, magnitude(change));
    }
    return (Changes){(int32_t)size - unchanged, small - unchanged, large, from_bits(peak)};
}

/* Here and in add24, a step handles four values but touches 16 packed bytes, so six values must remain. */
LOOP void pack24(const i32 *values, uint8_t *restrict out, Py_ssize_t size) {
    Py_ssize_t i = 0;
    for (; i + 6 <= size; i += 4) {
        bytes16 bytes = *(const bytes16 *)(values + i);
        *(bytes16 *)(out + 3 * i) = SHUFFLE(bytes, 0, 1, 2, 4, 5, 6, 8, 9, 10, 12, 13, 14, 0, 0, 0, 0);
    }
    for (; i < size; i++) {
        memcpy(out + 3 * i, values + i, 3);
    }
}

LOOP void add24(const uint8_t *packed, int32_t weight, i32 *restrict total, Py_ssize_t size) {
    Py_ssize_t i = 0;
    for (; i + 6 <= size; i += 4) {
        bytes16 bytes = *(const bytes16 *)(packed + 3 * i);
        words4 words = (words4)SHUFFLE(bytes, 0, 1, 2, 2, 3, 4, 5, 5, 6, 7, 8, 8, 9, 10, 11, 11);
        *(words4 *)(total + i) += (words << SPARE_BITS >> SPARE_BITS) * weight;
    }
    for (; i < size; i++) {
        uint32_t word = 0;
        memcpy(&word, packed + 3 * i, 3);
        total[i] += ((int32_t)(word << SPARE_BITS) >> SPARE_BITS) * weight;
    }
}

LOOP int apply_mean(const f32 *base, const i32 *sums, double divisor, f32 *restrict out, Py_ssize_t size) {
    int32_t peak = 0;
    for (Py_ssize_t i = 0; i < size; i++) {
        out[i] = base[i] + (float)(sums[i] / divisor);
        peak = LARGER(peak, magnitude(out[i]));
    }
    return peak < EXPONENT_BITS;
}

/* Two stages of a Hadamard transform, in place. The operands are numbers or vectors. */
#define BUTTERFLY(type, first, second, third, fourth) { \
    type a = first + second, b = first - second; \
    type c = third + fourth, d = third - fourth; \
    first = a + c, second = b + d, third = a - c, fourth = b - d; \
}

/* Defines the unnormalized Hadamard transform of a power of two from 16 on. Two stages share each pass. */
#define HADAMARD(name, type) \
    typedef type name##_two __attribute__((vector_size(2 * sizeof(type)))) UNALIGNED; \
    typedef type name##_four __attribute__((vector_size(4 * sizeof(type)))) UNALIGNED; \
    INLINE void name(type *x, Py_ssize_t size) { \
        /* The compiler vectorizes the two short passes badly. Wider shuffles would be slow without AVX2. */ \
        for (name##_two *at = (name##_two *)x; at < (name##_two *)(x + size); at += 4) { \
            name##_two first = {at[0][0], at[2][0]}, second = {at[0][1], at[2][1]}; \
            name##_two third = {at[1][0], at[3][0]}, fourth = {at[1][1], at[3][1]}; \
            BUTTERFLY(name##_two, first, second, third, fourth) \
            at[0] = (name##_two){first[0], second[0]}, at[1] = (name##_two){third[0], fourth[0]}; \
            at[2] = (name##_two){first[1], second[1]}, at[3] = (name##_two){third[1], fourth[1]}; \
        } \
        for (name##_four *at = (name##_four *)x; at < (name##_four *)(x + size); at += 4) { \
            BUTTERFLY(name##_four, at[0], at[1], at[2], at[3]) \
        } \
        Py_ssize_t half = 16; \
        for (; 4 * half <= size; half *= 4) { \
            for (type *at = x; at < x + size; at += 4 * half) { \
                INDEPENDENT for (Py_ssize_t i = 0; i < half; i++) { \
                    BUTTERFLY(type, at[i], at[i + half], at[i + 2 * half], at[i + 3 * half]) \
                } \
            } \
        } \
        if (half < size) { \
            INDEPENDENT for (Py_ssize_t i = 0; i < half; i++) { \
                type a = x[i] + x[i + half], b = x[i] - x[i + half]; \
                x[i] = a, x[i + half] = b; \
            } \
        } \
    }
HADAMARD(hadamard_integers, int64_t)
HADAMARD(hadamard_doubles, double)

/* One row. `x` is scratch space. Returns the checksum. */
LOOP int64_t rotate(
    const i32 *values, const i32 *masks, const int8_t *signs, const i64 *factors, int32_t mantissa, int32_t exponent,
    int bits, u16 *restrict tops, int64_t *restrict x, Py_ssize_t size
) {
    for (Py_ssize_t i = 0; i < size; i++) {
        x[i] = (int64_t)values[i] * (signs[i] * mantissa);
    }
    hadamard_integers(x, size);
    /* AVX2 has no signed shift of 64 bits, so a bias makes the values positive. */
    const uint64_t bias = (uint64_t)1 << 62;
    const int right = LARGER(-exponent, 0) & 63, left = LARGER(exponent, 0) & 63;
    const uint64_t half = (uint64_t)1 << right >> 1;
    const uint32_t unit = (uint32_t)1 << (32 - bits);
    uint64_t checksum = 0;
    for (Py_ssize_t i = 0; i < size; i++) {
        uint64_t scaled = (((x[i] + bias + half) >> right) - (bias >> right)) << left;
        uint32_t word = (uint32_t)scaled + masks[i];
        uint32_t rounded = (word + unit / 2) & -unit;
        tops[i] = rounded >> 16;
        checksum += (scaled + (int32_t)(rounded - word)) * factors[i];
    }
    return checksum;
}

/* One row. `x` is scratch space. */
LOOP void unrotate(
    const i32 *values, const int8_t *signs, double scale, double low, double high, i32 *restrict out,
    double *restrict x, Py_ssize_t size
) {
    for (Py_ssize_t i = 0; i < size; i++) {
        x[i] = values[i];
    }
    hadamard_doubles(x, size);
    for (Py_ssize_t i = 0; i < size; i++) {
        double scaled = x[i] * scale;
        scaled = LARGER(scaled, low);
        scaled = SMALLER(scaled, high);
        out[i] = nearest(scaled) * signs[i];
    }
}

/* One row. `x` is scratch space. */
LOOP int64_t rotated_peak(const i32 *values, const int8_t *signs, int64_t *restrict x, Py_ssize_t size) {
    for (Py_ssize_t i = 0; i < size; i++) {
        x[i] = (int64_t)values[i] * signs[i];
    }
    hadamard_integers(x, size);
    int64_t low = 0, high = 0;
    for (Py_ssize_t i = 0; i < size; i++) {
        low = SMALLER(low, x[i]);
        high = LARGER(high, x[i]);
    }
    return LARGER(high, -low);
}

LOOP void checksums(const i32 *values, const i64 *factors, i64 *restrict out, Py_ssize_t rows, Py_ssize_t width) {
    for (Py_ssize_t row = 0; row < rows; row++, values += width) {
        int64_t sum = 0;
        for (Py_ssize_t i = 0; i < width; i++) {
            sum += values[i] * factors[i];
        }
        out[row] = sum;
    }
}

/* The bindings. The formats y* and w* accept only contiguous buffers, and w* only writable ones. */

#define BUFFER(name) Py_buffer name __attribute__((cleanup(PyBuffer_Release))) = {0}
#define PARSE(...) if (!PyArg_ParseTuple(arguments, __VA_ARGS__)) return NULL
#define REQUIRE(condition) if (!(condition)) return PyErr_Format(PyExc_ValueError, "expected %s", #condition)
#define WITHOUT_GIL(statement) Py_BEGIN_ALLOW_THREADS statement; Py_END_ALLOW_THREADS
#define IS_ROTATABLE(width) ((width) >= 16 && (width) <= 16384 && ((width) & ((width) - 1)) == 0)
#define HAS_ROWS(values, rows, width) (values.len / 4 / (width) == (rows) && values.len == 4 * (rows) * (width))

/* Room for a row of 64-bit values, which some platforms' threads don't have on their stack. It begins at a cache
 * line, so that no vector spans two. */
#define CACHE_LINE_BYTES 64
static void release_scratch(void **scratch) { free(*scratch); }
#define SCRATCH(name, width) \
    void *name __attribute__((cleanup(release_scratch))) = aligned_alloc(CACHE_LINE_BYTES, 8 * (width)); \
    if (name == NULL) return PyErr_NoMemory()

static PyObject *call_quantize(PyObject *module, PyObject *arguments) {
    BUFFER(base); BUFFER(new); BUFFER(out);
    double scale, low, high, peak;
    Py_ssize_t clipped = 0;
    PARSE("y*y*dddw*", &base, &new, &scale, &low, &high, &out);
    REQUIRE(base.len == out.len && new.len == out.len);
    WITHOUT_GIL(peak = quantize(base.buf, new.buf, scale, out.buf, out.len / 4));
    if (!isfinite(peak)) {
        Py_RETURN_NONE;
    }
    if (peak * scale > SMALLER(-low, high)) {
        WITHOUT_GIL(clipped = quantize_clipped(base.buf, new.buf, scale, low, high, out.buf, out.len / 4));
    }
    return Py_BuildValue("dn", peak, clipped);
}

static PyObject *call_dither(PyObject *module, PyObject *arguments) {
    BUFFER(base); BUFFER(new); BUFFER(noise); BUFFER(out);
    float width_min;
    double limit, scale;
    int is_finite;
    PARSE("y*y*y*fddw*", &base, &new, &noise, &width_min, &limit, &scale, &out);
    REQUIRE(base.len == out.len && new.len == out.len && noise.len == out.len / 2);
    WITHOUT_GIL(is_finite = dither(base.buf, new.buf, noise.buf, width_min, -limit, limit, scale, out.buf, out.len / 4));
    return PyBool_FromLong(is_finite);
}

static PyObject *call_measure(PyObject *module, PyObject *arguments) {
    BUFFER(base); BUFFER(new);
    float step, limit;
    Changes changes;
    PARSE("y*y*ff", &base, &new, &step, &limit);
    REQUIRE(base.len == new.len);
    WITHOUT_GIL(changes = measure(base.buf, new.buf, step, limit, base.len / 4));
    return Py_BuildValue("iiif", changes.changed, changes.small, changes.large, changes.peak);
}

static PyObject *call_pack24(PyObject *module, PyObject *arguments) {
    BUFFER(values); BUFFER(out);
    PARSE("y*w*", &values, &out);
    REQUIRE(out.len == values.len / 4 * 3);
    WITHOUT_GIL(pack24(values.buf, out.buf, values.len / 4));
    Py_RETURN_NONE;
}

static PyObject *call_add24(PyObject *module, PyObject *arguments) {
    BUFFER(packed); BUFFER(total);
    int weight;
    PARSE("y*iw*", &packed, &weight, &total);
    REQUIRE(packed.len == total.len / 4 * 3);
    WITHOUT_GIL(add24(packed.buf, weight, total.buf, total.len / 4));
    Py_RETURN_NONE;
}

static PyObject *call_apply_mean(PyObject *module, PyObject *arguments) {
    BUFFER(base); BUFFER(sums); BUFFER(out);
    double divisor;
    int is_finite;
    PARSE("y*y*dw*", &base, &sums, &divisor, &out);
    REQUIRE(base.len == out.len && sums.len == out.len);
    WITHOUT_GIL(is_finite = apply_mean(base.buf, sums.buf, divisor, out.buf, out.len / 4));
    return PyBool_FromLong(is_finite);
}

static PyObject *call_rotate(PyObject *module, PyObject *arguments) {
    BUFFER(values); BUFFER(masks); BUFFER(signs); BUFFER(factors); BUFFER(mantissas); BUFFER(exponents);
    BUFFER(tops); BUFFER(sent);
    int bits;
    PARSE("y*y*y*y*y*y*iw*w*", &values, &masks, &signs, &factors, &mantissas, &exponents, &bits, &tops, &sent);
    Py_ssize_t rows = sent.len / 8;
    Py_ssize_t width = signs.len;
    REQUIRE(IS_ROTATABLE(width) && HAS_ROWS(values, rows, width) && bits >= 1 && bits <= 16);
    REQUIRE(masks.len == values.len && tops.len == values.len / 2 && factors.len == 8 * width);
    REQUIRE(mantissas.len == 4 * rows && exponents.len == 4 * rows);
    SCRATCH(x, width);
    Py_BEGIN_ALLOW_THREADS
    for (Py_ssize_t row = 0, at = 0; row < rows; row++, at += width) {
        int32_t mantissa = ((i32 *)mantissas.buf)[row], exponent = ((i32 *)exponents.buf)[row];
        ((i64 *)sent.buf)[row] = rotate(
            (i32 *)values.buf + at, (i32 *)masks.buf + at, signs.buf, factors.buf, mantissa, exponent, bits,
            (u16 *)tops.buf + at, x, width
        );
    }
    Py_END_ALLOW_THREADS
    Py_RETURN_NONE;
}

static PyObject *call_unrotate(PyObject *module, PyObject *arguments) {
    BUFFER(values); BUFFER(signs); BUFFER(scales); BUFFER(out);
    double limit;
    PARSE("y*y*y*dw*", &values, &signs, &scales, &limit, &out);
    Py_ssize_t rows = scales.len / 8;
    Py_ssize_t width = signs.len;
    REQUIRE(IS_ROTATABLE(width) && HAS_ROWS(values, rows, width) && out.len == values.len);
    SCRATCH(x, width);
    Py_BEGIN_ALLOW_THREADS
    for (Py_ssize_t row = 0, at = 0; row < rows; row++, at += width) {
        double scale = ((f64 *)scales.buf)[row];
        unrotate((i32 *)values.buf + at, signs.buf, scale, -limit, limit, (i32 *)out.buf + at, x, width);
    }
    Py_END_ALLOW_THREADS
    Py_RETURN_NONE;
}

static PyObject *call_rotated_peaks(PyObject *module, PyObject *arguments) {
    BUFFER(values); BUFFER(signs); BUFFER(out);
    PARSE("y*y*w*", &values, &signs, &out);
    Py_ssize_t rows = out.len / 8;
    Py_ssize_t width = signs.len;
    REQUIRE(IS_ROTATABLE(width) && HAS_ROWS(values, rows, width));
    SCRATCH(x, width);
    Py_BEGIN_ALLOW_THREADS
    for (Py_ssize_t row = 0; row < rows; row++) {
        ((i64 *)out.buf)[row] = rotated_peak((i32 *)values.buf + row * width, signs.buf, x, width);
    }
    Py_END_ALLOW_THREADS
    Py_RETURN_NONE;
}

static PyObject *call_checksums(PyObject *module, PyObject *arguments) {
    BUFFER(values); BUFFER(factors); BUFFER(out);
    PARSE("y*y*w*", &values, &factors, &out);
    Py_ssize_t rows = out.len / 8;
    Py_ssize_t width = factors.len / 8;
    REQUIRE(width > 0 && HAS_ROWS(values, rows, width));
    WITHOUT_GIL(checksums(values.buf, factors.buf, out.buf, rows, width));
    Py_RETURN_NONE;
}

#define METHOD(name) {#name, call_##name, METH_VARARGS, NULL}
static PyMethodDef methods[] = {
    METHOD(quantize), METHOD(dither), METHOD(measure), METHOD(pack24),
    METHOD(add24), METHOD(apply_mean), METHOD(checksums),
    METHOD(rotate), METHOD(unrotate), METHOD(rotated_peaks),
    {NULL},
};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, .m_name = "c_loops", .m_methods = methods};

PyMODINIT_FUNC PyInit_c_loops(void) { return PyModuleDef_Init(&definition); }
