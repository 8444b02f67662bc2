/* SPDX-License-Identifier: Apache-2.0 */
/* Redraws the screen for `sennit status --watch`.
 *
 * On a terminal, each frame replaces the previous frame and is cut to the window size. In
 * a pipe or file, frames are appended. Ctrl-C or SIGTERM restores the terminal and exits
 * with code 0, but never in the middle of a frame. */
#pragma once

#include <stdio.h>

struct watch_screen {
    bool in_place;
    char *text; /* Buffer for the frame being built. */
    size_t len;
    FILE *out;
};

/* Installs the signal handlers, and clears the screen if `in_place` is set. */
void watch_screen_init(struct watch_screen *w, bool in_place);
/* Starts a frame and returns the stream to write the frame to. */
FILE *watch_screen_begin_frame(struct watch_screen *w);
/* Draws the frame, then sleeps for `pause_ms`. */
void watch_screen_draw_and_sleep(struct watch_screen *w, unsigned pause_ms);
