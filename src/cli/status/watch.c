/* SPDX-License-Identifier: Apache-2.0 */
/* Draws the frames of `sennit status --watch` with ANSI escape sequences. */
#include "cli/status/watch.h"

#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "base/check.h"
#include "libclient/cluster_link.h"

/* Escape sequences. The first hides the cursor, disables line wrapping and clears the
 * screen. The second restores wrapping and the cursor. */
static const char terminal_setup_codes[] = "\033[?25l\033[?7l\033[H\033[2J";
static const char terminal_restore_codes[] = "\033[?7h\033[?25h\n";
static bool drawn_in_place;

static void on_exit_signal(int number)
{
    (void)number;
    if (drawn_in_place &&
        write(STDOUT_FILENO, terminal_restore_codes, sizeof terminal_restore_codes - 1) < 0)
        _exit(1);
    _exit(0);
}

void watch_screen_init(struct watch_screen *w, bool in_place)
{
    const struct sigaction action = {.sa_handler = on_exit_signal};

    *w = (struct watch_screen){.in_place = in_place};
    drawn_in_place = in_place;
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
    if (in_place) fputs(terminal_setup_codes, stdout);
}

FILE *watch_screen_begin_frame(struct watch_screen *w)
{
    w->out = open_memstream(&w->text, &w->len);
    check(w->out != NULL);
    return w->out;
}

static unsigned window_rows(void)
{
    struct winsize size;

    return ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_row > 2 ? size.ws_row : 24;
}

/* Draws the frame over the previous frame. Erases the rest of each line, and everything
 * below the last line. */
static void draw_frame_in_place(const struct watch_screen *w)
{
    const char *at = w->text, *end = w->text + w->len;

    fputs("\033[H", stdout);
    for (unsigned left = window_rows() - 1; at < end && left > 0; left--) {
        const char *line_end = memchr(at, '\n', (size_t)(end - at));
        const size_t len = (size_t)((line_end != NULL ? line_end : end) - at);
        if (left == 1 && at + len + 1 < end)
            fputs("  ...", stdout);
        else
            fwrite(at, 1, len, stdout);
        fputs("\033[K\n", stdout);
        at += len + 1;
    }
    fputs("\033[J", stdout);
}

void watch_screen_draw_and_sleep(struct watch_screen *w, unsigned pause_ms)
{
    sigset_t exit_signals;

    sigemptyset(&exit_signals);
    sigaddset(&exit_signals, SIGINT);
    sigaddset(&exit_signals, SIGTERM);
    fclose(w->out);
    sigprocmask(SIG_BLOCK, &exit_signals, NULL); /* Do not exit in the middle of a frame. */
    if (w->in_place)
        draw_frame_in_place(w);
    else
        fwrite(w->text, 1, w->len, stdout);
    fflush(stdout);
    sigprocmask(SIG_UNBLOCK, &exit_signals, NULL);
    free(w->text);
    if (ferror(stdout)) exit(1); /* The reader has closed the pipe. */
    sleep_ms(pause_ms);
}
