/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the searches of search.h. */
#include "shard/multi/laws/search.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/prng.h"

enum { BATCH_MAX = 192, STARTS_MAX = 12, FAMILIES_MAX = 20, PLACE_KINDS = PLACE_UNREAD + 1 };

/* The histories that wait to run together. */
static struct history batch[BATCH_MAX];
static uint32_t n_batched;
static uint32_t n_by_cause[N_LAWS][FAMILIES_MAX][PLACE_KINDS];
static uint32_t n_excused[FAMILIES_MAX][PLACE_KINDS];

static void count_rows(struct search *s, const struct verdict *v)
{
    for (uint32_t i = 0; i < N_ROWS; i++) {
        s->n_row_uses[i] += v->rows_used >> i & 1;
        if (s->prints_all && (v->rows_used >> i & 1) != 0) printf("row %s\n", rows[i].name);
    }
}

static void check_key(struct search *s, const struct key_history *k)
{
    const struct verdict v = laws_check(k);
    bool prints = s->prints_all;

    count_rows(s, &v);
    for (uint32_t i = 0; i < N_ROWS && s->row != NULL; i++) {
        if ((v.rows_used >> i & 1) == 0 || strcmp(rows[i].name, s->row) != 0 ||
            n_excused[k->history->family - families][v.excused[i].kind]++ >= s->n_printed_max)
            continue;
        printf("row %s explains %s\n", s->row, place_format(v.excused[i]));
        prints = true;
    }
    for (uint32_t law = 0; law < N_LAWS; law++) {
        const struct place p = v.violations[law];

        if (p.name == NULL || (s->laws != 0 && (s->laws >> law & 1) == 0)) continue;
        s->n_violations[law]++;
        if (n_by_cause[law][k->history->family - families][p.kind]++ >= s->n_printed_max) continue;
        printf("law %u is violated at %s\n", law, place_format(p));
        prints = true;
    }
    if (!prints) return;
    history_print(k);
    printf("\n");
}

static void run_batch(struct search *s)
{
    if (n_batched > 0) run_histories(batch, n_batched, &s->run);
    for (const struct history *h = batch; h < batch + n_batched; h++)
        for (uint32_t i = 0; i < h->n_keys; i++)
            check_key(s, &h->keys[i]);
    s->n_histories += n_batched;
    n_batched = 0;
}

static bool has_wanted_commands(const struct search *s, const struct history *h)
{
    uint32_t matches[2] = {0};

    for (uint32_t c = 0; c < 2; c++)
        for (uint32_t i = 1; i < h->n_steps; i++)
            if (s->commands[c] == NULL || strstr(h->steps[i].line, s->commands[c]) != NULL)
                matches[c] |= 1U << i;
    return matches[0] != 0 && matches[1] != 0 && steps_count(matches[0] | matches[1]) > 1;
}

/* The rule and the schedule must be those of the batch. */
static void add_history(struct search *s, const struct family *f, uint32_t rule,
                        const char *schedule, const char *start,
                        const struct sample *const *samples)
{
    if (n_batched > 0 && family_has_whole_documents(batch->family) != family_has_whole_documents(f))
        run_batch(s);
    history_init(&batch[n_batched], f, rules[rule], schedule, start, samples);
    if (!has_wanted_commands(s, &batch[n_batched])) return;
    if (++n_batched == BATCH_MAX || f->affects_all_keys) run_batch(s);
}

static bool is_wanted(const struct search *s, const struct family *f, uint32_t rule)
{
    return (s->family == NULL || strcmp(s->family, f->name) == 0) &&
           (s->rule == NULL || strcmp(s->rule, rule_names[rule]) == 0);
}

/* Lists the start values, each with and without a TTL. */
static uint32_t list_starts(const struct family *f, const char **out)
{
    uint32_t n = 0;

    for (const char *const *start = f->starts; *start != NULL; start++) {
        check(n + 2 <= STARTS_MAX);
        out[n++] = *start;
        if (**start != 0 && !f->affects_all_keys)
            out[n++] = intern_format("%s; EXPIRE K %d", *start, TTL_START_S);
    }
    return n;
}

/* A relative TTL would end at another time in the serial order that runs it after the wait. */
static bool sets_absolute_ttl(const struct sample *s)
{
    return (s->flags & ONLY_TTL) == ONLY_TTL &&
           (strstr(s->line, "EXPIREAT") != NULL || strstr(s->line, "PERSIST") != NULL);
}

/* Runs every assignment of the family's samples with `flags` to the steps of the schedule. The
 * command before a wait is always one that sets a TTL. */
static void search_family(struct search *s, const struct family *f, uint32_t rule,
                          const char *schedule, uint32_t flags)
{
    const struct sample *all[FAMILY_SAMPLES_MAX], *chosen[STEPS_MAX];
    const char *starts[STARTS_MAX];
    const uint32_t n_samples = family_samples(f, flags, all);
    const uint32_t n_starts = list_starts(f, starts);
    struct prng prng = prng_seed(rule + 4 * (uint64_t)(f - families) + 100 * strlen(schedule));
    uint32_t n_steps = 0, n_cases = n_starts;

    for (const char *event = schedule; *event != 0; event++) {
        if (!event_is_command(*event)) continue;
        n_steps++;
        n_cases *= n_samples;
    }
    for (uint32_t number = 0; number < n_cases; number++) {
        uint32_t rest = number / n_starts;

        for (uint32_t i = 0; i < n_steps; i++, rest /= n_samples)
            chosen[i] = all[rest % n_samples];
        if (schedule[1] == '~' && !sets_absolute_ttl(chosen[0])) continue;
        if (s->every > 1 && prng_below(&prng, s->every) != 0) continue;
        add_history(s, f, rule, schedule, starts[number % n_starts], chosen);
    }
}

static void search_schedule(struct search *s, const char *schedule, uint32_t flags)
{
    for (uint32_t rule = 0; rule < 4; rule++)
        for (const struct family *f = families; f->name != NULL; f++) {
            if (f->affects_all_keys) run_batch(s);
            if (is_wanted(s, f, rule)) search_family(s, f, rule, schedule, flags);
            if (f[1].name == NULL) run_batch(s);
        }
}

void search_pairs(struct search *s)
{
    search_schedule(s, "12", 0);
    search_schedule(s, "1~2", 0);
}

void search_triples(struct search *s)
{
    /* Replica 1 has written the start value, so its increment can continue a counter row. */
    static const char *const schedules[] = {"112", "121", "211", "221", "1.12", "1.21"};

    for (size_t i = 0; i < sizeof schedules / sizeof *schedules; i++)
        search_schedule(s, schedules[i], CORE);
}

void search_sites(struct search *s)
{
    static const char *const schedules[] = {"123!", "12c3!", "21c3!", "2c31!", "112!", "211!"};

    for (size_t i = 0; i < sizeof schedules / sizeof *schedules; i++)
        search_schedule(s, schedules[i], CORE);
}

/* Appends the commands of an example, which are separated by "; ", to `samples` and `schedule`. A
 * command that starts with @ and a digit runs at that replica instead. A partial delivery or ! is
 * written as in a schedule, and counts as a command. */
static void add_example_steps(const struct row *row, const char *lines, char replica,
                              struct sample *samples, uint32_t *n, const char **schedule)
{
    if (*lines == '~') *schedule = intern_format("%s%c", *schedule, *lines++);
    while (*lines != 0) {
        if (strcspn(lines, ";") == 1) {
            *schedule = intern_format("%s%c", *schedule, *lines);
            lines += 1 + strspn(lines + 1, "; ");
            continue;
        }
        const int at = *lines == '@' ? lines[1] : replica;

        lines += *lines == '@' ? 3 : 0;
        const int len = (int)strcspn(lines, ";"), name_len = (int)strcspn(lines, " ");
        const char *line = row->is_json ? intern_format("JSON.%.*s K%.*s", name_len, lines,
                                                        len - name_len, lines + name_len)
                                        : intern_format("%.*s", len, lines);

        samples[(*n)++] = (struct sample){line, flags_of_similar_sample(line)};
        *schedule = intern_format("%s%c", *schedule, at);
        lines += len + (int)strspn(lines + len, "; ");
    }
}

static bool has_result(const struct row *row, const struct key_history *k)
{
    const char *result = intern_format(" %s or ", state_format(&k->merged));

    if (strstr(intern_format(" %s or ", row->merged), result) == NULL) return false;
    if (*row->conflict == '$')
        return k->conflicts != NULL && strstr(intern_format("%s ", k->conflicts),
                                              intern_format(" %s ", row->conflict)) != NULL;
    return (k->conflicts != NULL) == (strcmp(row->conflict, "yes") == 0) ||
           strchr(row->conflict, ' ') != NULL;
}

bool search_example(struct search *s, const struct row *row)
{
    static const struct family family = {.name = "example", .other_key = ""};
    const char *schedule = "", *start = row->start;
    const struct sample *chosen[STEPS_MAX];
    struct sample samples[STEPS_MAX];
    uint32_t n = 0;

    add_example_steps(row, row->a, '1', samples, &n, &schedule);
    add_example_steps(row, row->b, '2', samples, &n, &schedule);
    for (uint32_t i = 0; i < n; i++)
        chosen[i] = &samples[i];
    if (row->is_json) start = intern_format("JSON.SET K $ %s", start);
    history_init(batch, &family, row->rule, schedule, start, chosen);
    run_histories(batch, 1, &s->run);

    const struct verdict v = laws_check(batch->keys);
    bool is_right = row->merged == NULL || has_result(row, batch->keys);
    count_rows(s, &v);
    for (uint32_t law = 0; law < N_LAWS; law++)
        if (v.violations[law].name != NULL && (s->laws == 0 || (s->laws >> law & 1) != 0)) {
            printf("law %u is violated at %s\n", law, place_format(v.violations[law]));
            is_right = false;
        }
    if (!is_right && row->merged != NULL)
        printf("the example of row %s should give %s, and obey the laws\n", row->name, row->merged);
    if (!is_right || s->prints_all) history_print(batch->keys);
    return is_right;
}

/* Returns up to two commands that all replicas receive, and then four more. Those are concurrent,
 * except that `is_partial` adds partial deliveries. */
static const char *random_schedule(struct prng *prng, bool is_partial)
{
    const char *schedule = "";

    for (uint64_t n = prng_below(prng, 3); n > 0; n--)
        schedule = intern_format("%s%" PRIu64 ".", schedule, prng_range(prng, 1, 3));
    for (int n = 0; n < 4; n++) {
        if (is_partial && n > 0 && prng_below(prng, 2) == 0)
            schedule = intern_format("%s%c", schedule, "abc"[prng_below(prng, 3)]);
        schedule = intern_format("%s%" PRIu64, schedule, prng_range(prng, 1, 3));
    }
    return is_partial ? intern_format("%s!", schedule) : schedule;
}

void search_random(struct search *s, uint64_t seed, uint64_t n, bool is_partial)
{
    const struct sample *all[FAMILY_SAMPLES_MAX], *chosen[STEPS_MAX];
    const char *starts[STARTS_MAX];
    struct prng prng = prng_seed(seed), of_whole = prng_seed(~seed);

    for (uint64_t tries = 0, end = s->n_histories + n; s->n_histories < end && tries < n; tries++) {
        const char *schedule = random_schedule(&prng, is_partial);
        const uint32_t rule = (uint32_t)prng_below(&prng, 4);

        for (const struct family *f = families; f->name != NULL; f++) {
            const uint32_t n_samples = family_samples(f, 0, all);
            const uint32_t n_starts = list_starts(f, starts);
            struct prng *p = family_has_whole_documents(f) ? &of_whole : &prng;

            for (int i = 0; i < 12 && !f->affects_all_keys && is_wanted(s, f, rule); i++) {
                for (uint32_t step = 0; step < STEPS_MAX; step++)
                    chosen[step] = all[prng_below(p, n_samples)];
                add_history(s, f, rule, schedule, starts[prng_below(p, n_starts)], chosen);
            }
        }
        run_batch(s);
    }
}

uint64_t search_report(const struct search *s)
{
    uint64_t total = 0;

    for (uint32_t i = 0; i < N_ROWS; i++)
        if (s->n_row_uses[i] > 0) printf("row %s: %" PRIu64 "\n", rows[i].name, s->n_row_uses[i]);
    for (uint32_t law = 0; law < N_LAWS; law++) {
        printf("law %u: %" PRIu64 " violations\n", law, s->n_violations[law]);
        total += s->n_violations[law];
        for (const struct family *f = families; f->name != NULL; f++)
            for (enum place_kind kind = 0; kind < (enum place_kind)PLACE_KINDS; kind++)
                if (n_by_cause[law][f - families][kind] > 0)
                    printf("    %s, %s: %u\n", f->name, place_format(place_of_key(kind)),
                           n_by_cause[law][f - families][kind]);
    }
    printf("%" PRIu64 " histories, %" PRIu64 " violations\n", s->n_histories, total);
    memset(n_by_cause, 0, sizeof n_by_cause);
    return total;
}
