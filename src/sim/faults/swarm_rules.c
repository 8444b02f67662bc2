/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the rules of swarm_rules.h from the tables, and searches for valid sets of choices. */
#include "sim/faults/swarm_rules.h"

static struct swarm_rules rules;

uint32_t choice_set_count_common(struct choice_set a, struct choice_set b)
{
    int n = 0;

    for (uint32_t i = 0; i < SWARM_RULES_MAX / 64; i++)
        n += __builtin_popcountll(a.words[i] & b.words[i]);
    return (uint32_t)n;
}

/* ---- lists of names and tags ---- */

struct bytes swarm_next_word(const char **list)
{
    if (*list == NULL) return BYTES_OF("");
    const struct bytes word = {(const uint8_t *)*list, strcspn(*list, " ")};
    *list += word.len + strspn(*list + word.len, " ");
    return word;
}

static bool has_name_or_tag(const struct swarm_choice *choice, struct bytes word)
{
    const char *tags = choice->tags;

    for (struct bytes tag; (tag = swarm_next_word(&tags)).len > 0;)
        if (bytes_equal(tag, word)) return true;
    return bytes_equal(bytes_of_str(choice->name), word);
}

static bool is_choice_in_list(uint32_t number, const char *list)
{
    for (struct bytes word; (word = swarm_next_word(&list)).len > 0;)
        if (has_name_or_tag(rules.at[number].choice, word)) return true;
    return false;
}

/* Returns the choices of a list. Fails at a misspelled word, which would match nothing. */
static struct choice_set parse_list(const char *list)
{
    struct choice_set set = {0};

    for (struct bytes word; (word = swarm_next_word(&list)).len > 0;) {
        bool is_known = false;
        for (uint32_t i = 0; i < rules.n; i++) {
            if (!has_name_or_tag(rules.at[i].choice, word)) continue;
            set = choice_set_with(set, i);
            is_known = true;
        }
        check(is_known);
    }
    return set;
}

uint32_t swarm_find_choice(struct bytes name)
{
    uint32_t i = 0;

    for (; !bytes_equal(bytes_of_str(swarm_get_rules()->at[i].choice->name), name); i++)
        check(i + 1 < rules.n);
    return i;
}

const struct swarm_conflict *swarm_find_conflict(uint32_t a, uint32_t b)
{
    for (const struct swarm_conflict *c = swarm_conflicts; c->a != NULL; c++)
        if ((is_choice_in_list(a, c->a) && is_choice_in_list(b, c->b)) ||
            (is_choice_in_list(a, c->b) && is_choice_in_list(b, c->a)))
            return c;
    return NULL;
}

/* ---- building the rules ---- */

static void exclude_all_pairs(struct choice_set a, struct choice_set b)
{
    for (uint32_t i = 0; i < rules.n; i++) {
        for (uint32_t k = 0; k < rules.n && choice_set_has(a, i); k++) {
            if (k == i || !choice_set_has(b, k)) continue;
            rules.at[i].excluded = choice_set_with(rules.at[i].excluded, k);
            rules.at[k].excluded = choice_set_with(rules.at[k].excluded, i);
        }
    }
}

static void add_table(const struct swarm_table *table)
{
    struct choice_set all = {0};

    check(rules.n + table->n <= SWARM_RULES_MAX);
    for (uint32_t i = 0; i < table->n; i++)
        all = choice_set_with(all, rules.n + i);
    for (uint32_t i = 0; i < table->n; i++)
        rules.at[rules.n++] = (struct swarm_rule){
            .choice = &table->choices[i], .table = table, .table_choices = all};
    if (table->choices_max == 1) exclude_all_pairs(all, all);
}

const struct swarm_rules *swarm_get_rules(void)
{
    if (rules.n > 0) return &rules;
    for (const struct swarm_table *t = swarm_tables; t->n > 0; t++)
        add_table(t);
    for (const struct swarm_conflict *c = swarm_conflicts; c->a != NULL; c++)
        exclude_all_pairs(parse_list(c->a), parse_list(c->b));
    for (struct swarm_rule *r = rules.at; r < rules.at + rules.n; r++) {
        r->prerequisites = parse_list(r->choice->requires_any);
        /* A prerequisite in an exactly-one table would silently exclude its alternatives. */
        for (uint32_t i = 0; i < rules.n; i++)
            check(!choice_set_has(r->prerequisites, i) || rules.at[i].table->choices_max > 1);
    }
    return &rules;
}

/* ---- the search ---- */

bool swarm_has_prerequisite(struct choice_set chosen, uint32_t number)
{
    const struct choice_set any = rules.at[number].prerequisites;

    return choice_set_count_common(any, any) == 0 || choice_set_count_common(any, chosen) > 0;
}

/* Returns a set from which `chosen` still needs one choice, or NULL. */
static const struct choice_set *find_unmet_need(struct choice_set chosen)
{
    for (uint32_t i = 0; i < rules.n; i++) {
        const struct swarm_rule *r = &rules.at[i];
        if (r->table->choices_max == 1 && choice_set_count_common(r->table_choices, chosen) == 0)
            return &r->table_choices;
        if (choice_set_has(chosen, i) && !swarm_has_prerequisite(chosen, i))
            return &r->prerequisites;
    }
    return NULL;
}

bool swarm_can_combine(struct choice_set chosen, uint32_t number)
{
    if (choice_set_count_common(rules.at[number].excluded, chosen) > 0) return false;
    chosen = choice_set_with(chosen, number);

    const struct choice_set *need = find_unmet_need(chosen);
    for (uint32_t i = 0; need != NULL && i < rules.n; i++)
        if (choice_set_has(*need, i) && swarm_can_combine(chosen, i)) return true;
    return need == NULL;
}
