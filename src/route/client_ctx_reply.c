/* SPDX-License-Identifier: Apache-2.0 */
/* asker_reply - the reply to the command that a client has just sent. */
#include "route/route.h"

void asker_plain_error(struct server *s, struct asker *c, const char *text)
{
    struct reply r = answer_now(c);

    reply_error(&r, text);
    answer_now_done(s, c);
}

void asker_error(struct server *s, struct asker *c, const char *text)
{
    c->failed = true;
    asker_plain_error(s, c, text);
}

void asker_outcome(struct server *s, struct asker *c, enum outcome o)
{
    asker_error(s, c, outcome_row(o)->text);
}

void asker_simple(struct server *s, struct asker *c, const char *text)
{
    struct reply r = answer_now(c);

    reply_simple(&r, text);
    answer_now_done(s, c);
}
