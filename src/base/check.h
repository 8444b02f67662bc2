/* SPDX-License-Identifier: Apache-2.0 */
/* Assertions that are active in every build, and common compiler attributes.
 *
 * check() is for bugs in sennit. Invalid input from sockets, files or other servers must
 * be rejected with an error, never with check(). */
#pragma once

#if defined(__GNUC__)
#define LIKELY(x) (__builtin_expect(!!(x), 1))
#define UNLIKELY(x) (__builtin_expect(!!(x), 0))
/* Keeps the rare path of a hot function out of line. */
#define NOT_INLINED __attribute__((noinline))
#define MUST_USE __attribute__((warn_unused_result))
#define PRINTF_LIKE(f, a) __attribute__((format(printf, f, a)))
#endif

#define check(x) (LIKELY(x) ? (void)0 : check_failed(#x, __FILE__, __LINE__))

/* check_slow() is for assertions that read more than a few cache lines. Only debug builds
 * and the simulator evaluate them. */
#ifdef SENNIT_CHECK_SLOW
#define check_slow(x) check(x)
#else
#define check_slow(x) ((void)0)
#endif

/* Reports a failed assertion, with its location and any recent history, and aborts. The
 * host, the simulator and the unit tests each define this function. */
[[noreturn]] void check_failed(const char *what, const char *file, int line);
