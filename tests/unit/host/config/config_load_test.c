/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that every setting can be read from a variable, and from a config file with
 * different quotes, comments, line endings and encodings. The settings come from
 * setting.def, so a new setting is tested automatically. Also tests the help text and
 * secret files. */
#include "host/config/config_load.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "host/config/config_help.h"
#include "mem_test_alloc.h"
#include "unit.h"

enum { TEXT_MAX = 1024, VALUES_MAX = 16 };

static char path[64];

static int make_file(void **state)
{
    (void)state;
    strcpy(path, "/tmp/sennit-config-XXXXXX");
    const int fd = mkstemp(path);
    return fd < 0 || close(fd) != 0;
}

static int remove_file(void **state)
{
    (void)state;
    return unlink(path);
}

static void write_file(const void *data, size_t len)
{
    FILE *f = fopen(path, "w");

    assert_non_null(f);
    assert_int_equal(fwrite(data, 1, len, f), len);
    assert_int_equal(fclose(f), 0);
}

/* ---- ways to write a line of a config file ---- */

#define FORMAT_LINE(before, between, after)                                                        \
    snprintf(out, TEXT_MAX, "%s" before "%s" between "%s" after, "", name, value)

static void as_clean(char *out, const char *name, const char *value)
{
    FORMAT_LINE("", " = ", "\n");
}

static void as_trailing_comment(char *out, const char *name, const char *value)
{
    FORMAT_LINE("", " = ", "   # disk 2\n");
}

static void as_unspaced_comment(char *out, const char *name, const char *value)
{
    FORMAT_LINE("#x = 1\n", "=", " #disk 2");
}

static void as_double_quotes(char *out, const char *name, const char *value)
{
    FORMAT_LINE("", " = \"", "\"\n");
}

static void as_single_quotes(char *out, const char *name, const char *value)
{
    FORMAT_LINE("", "='", "' # disk 2\n");
}

static void as_crlf(char *out, const char *name, const char *value)
{
    FORMAT_LINE("# Windows\r\n\r\n", " = ", "\r\n");
}

static void as_cr(char *out, const char *name, const char *value)
{
    FORMAT_LINE("# an old Mac\r\r", " = ", "\r# end\r");
}

static void as_tabs(char *out, const char *name, const char *value)
{
    FORMAT_LINE("\t", "\t=\t", "\t\n");
}

static void as_no_last_newline(char *out, const char *name, const char *value)
{
    FORMAT_LINE("\n", " = ", "");
}

static void as_with_bom(char *out, const char *name, const char *value)
{
    FORMAT_LINE("\xef\xbb\xbf", " = ", "\r\n");
}

static void as_joined_files(char *out, const char *name, const char *value)
{
    FORMAT_LINE("# one\n\xef\xbb\xbf", " = ", "\n");
}

static void as_no_break_spaces(char *out, const char *name, const char *value)
{
    FORMAT_LINE("\xc2\xa0", "\xc2\xa0=\xc2\xa0", "\xc2\xa0\n");
}

static const struct {
    const char *description;
    void (*write)(char *out, const char *name, const char *value);
    /* 0 for UTF-8, 1 for UTF-16 little-endian, 2 for UTF-16 big-endian. */
    unsigned utf16;
} spellings[] = {
    {"clean", as_clean, 0},
    {"a comment behind it", as_trailing_comment, 0},
    {"a comment at once", as_unspaced_comment, 0},
    {"double quotes", as_double_quotes, 0},
    {"single quotes", as_single_quotes, 0},
    {"CR LF", as_crlf, 0},
    {"CR", as_cr, 0},
    {"tabs", as_tabs, 0},
    {"no last newline", as_no_last_newline, 0},
    {"a byte order mark", as_with_bom, 0},
    {"joined files", as_joined_files, 0},
    {"no-break spaces", as_no_break_spaces, 0},
    {"UTF-16", as_crlf, 1},
    {"UTF-16, big-endian", as_clean, 2},
};
enum { N_SPELLINGS = sizeof spellings / sizeof spellings[0] };

static void write_text_file(const char *text, unsigned utf16)
{
    char wide[2 * TEXT_MAX + 2] = {0};
    const size_t len = strlen(text);

    if (utf16 == 0) {
        write_file(text, len);
        return;
    }
    memcpy(wide, utf16 == 1 ? (uint8_t[]){0xff, 0xfe} : (uint8_t[]){0xfe, 0xff}, 2);
    for (size_t i = 0; i < len; i++)
        wide[2 + 2 * i + (utf16 == 2)] = text[i];
    write_file(wide, 2 + 2 * len);
}

/* ---- flags ---- */

/* Stores sample values for `setting` in `out` and returns their number. `scratch` provides storage
 * for generated values. */
static size_t sample_values(const struct setting *setting, const char *out[VALUES_MAX],
                            char scratch[VALUES_MAX][SETTING_TEXT_MAX])
{
    size_t n = 0;

    switch (setting->kind) {
    case SETTING_IS_FIXED:
    case SETTING_IS_DERIVED: break;
    case SETTING_IS_NAME: out[n++] = "rack-1.b_c"; break;
    case SETTING_IS_PASSPHRASE: out[n++] = "open sesame"; break;
    case SETTING_IS_PATH:
        out[n++] = "/srv/a";
        out[n++] = "/srv/my disk";
        out[n++] = "/srv/a#b";
        break;
    case SETTING_IS_ENDPOINT_OR_OFF: out[n++] = "off"; /* fall through */
    case SETTING_IS_ENDPOINT:
        out[n++] = "localhost:7001";
        out[n++] = "[::1]:7001";
        break;
    case SETTING_IS_ENDPOINTS:
        out[n++] = "localhost:7001";
        out[n++] = "db1:7001, [::1]:7001";
        break;
    case SETTING_IS_WORD:
        for (const struct setting_word *w = setting->words; w->word != NULL; w++)
            out[n++] = w->word;
        break;
    case SETTING_IS_WORD_SET:
        out[n++] = "none";
        out[n++] = "write,admin";
        out[n++] = "Read, connection";
        break;
    case SETTING_IS_EVENTS:
        out[n++] = "KEA";
        out[n++] = "Ex$";
        break;
    case SETTING_IS_SWITCH:
        out[n++] = "yes";
        out[n++] = "No";
        break;
    case SETTING_IS_OUTPUT_LIMITS:
        out[n++] = "pubsub 64mb 16mb 60";
        out[n++] = "normal 1gb 0 0 replica 0 0 0";
        break;
    case SETTING_IS_SIZE_OR_PERCENT: out[n++] = "10%"; /* fall through */
    case SETTING_IS_SIZE:
    case SETTING_IS_TIME:
    case SETTING_IS_MICROS:
    case SETTING_IS_COUNT:
        setting_format_with_unit(setting, setting->max, scratch[n]);
        out[n] = scratch[n];
        n++;
        setting_format(setting, setting->max, scratch[n]);
        out[n] = scratch[n];
        n++;
        setting_format_with_unit(setting, setting->min + (setting->max - setting->min) / 2,
                                 scratch[n]);
        out[n] = scratch[n];
        n++;
        break;
    }
    assert_in_range(n, 1, VALUES_MAX);
    return n;
}

static bool load_config(struct config *c, struct config_error *error, int n,
                        const char *const *args)
{
    static struct config_problems problems;

    problems.n_listed = problems.n_errors = problems.n_warnings = 0;
    config_load(c, n, args, &problems);
    for (unsigned i = problems.n_listed; i-- > 0;)
        if (problems.listed[i].is_error)
            memcpy(error->text, problems.listed[i].text, sizeof error->text);
    return problems.n_errors == 0;
}

/* Fails the test if `a` and `b` differ in any command-line setting except --config.
 * `what` and `name` describe the case in the failure message. */
static void assert_same_config(const struct config *a, const struct config *b, const char *what,
                               const char *name)
{
    char one[CONFIG_PATH_MAX + 1], other[CONFIG_PATH_MAX + 1];

    for (enum setting_id id = 0; id < SETTINGS; id++) {
        if (!settings[id].is_flag || id == SETTING_CONFIG) continue;
        config_format_value(a, id, one, sizeof one);
        config_format_value(b, id, other, sizeof other);
        if (strcmp(one, other) != 0)
            fail_msg("%s, with %s: %s is '%s' instead of '%s'", name, what, settings[id].name,
                     other, one);
    }
}

/* Sets the variables that a setting requires, or unsets them for any other setting. */
static void set_required_variables(enum setting_id id)
{
    const bool needed = id == SETTING_REPLACE_LOST;

    assert_int_equal(setenv("SENNIT_NAME", needed ? "s1" : "", 1), 0);
    assert_int_equal(setenv("SENNIT_JOIN", needed ? "localhost:7001" : "", 1), 0);
}

static void check_all_spellings(const struct setting *setting, const char *name, const char *value)
{
    static struct config by_flag, by_file;
    struct config_error error = {""};
    char flag[TEXT_MAX], text[TEXT_MAX];

    snprintf(flag, sizeof flag, "--%s=%s", name, value);
    if (!load_config(&by_flag, &error, 2, (const char *const[]){"--insecure", flag}) &&
        setting->kind != SETTING_IS_SWITCH)
        fail_msg("%s: %s", flag, error.text);
    for (size_t i = 0; i < N_SPELLINGS; i++) {
        spellings[i].write(text, name, value);
        write_text_file(text, spellings[i].utf16);
        /* When testing `insecure` itself, omit the --insecure flag, which would override
         * the file. */
        const bool is_insecure = setting == &settings[SETTING_INSECURE];
        const char *const args[] = {"--config", path, "--insecure"};
        if (!load_config(&by_file, &error, is_insecure ? 2 : 3, args))
            fail_msg("%s = %s with %s: %s", name, value, spellings[i].description, error.text);
        assert_same_config(&by_flag, &by_file, spellings[i].description, flag);
    }
    config_env_variable_name((enum setting_id)(setting - settings), text);
    assert_int_equal(setenv(text, value, 1), 0);
    assert_true(load_config(&by_file, &error, setting != &settings[SETTING_INSECURE],
                            (const char *const[]){"--insecure"}));
    assert_int_equal(unsetenv(text), 0);
    assert_same_config(&by_flag, &by_file, text, flag);
}

static void every_flag_is_read_from_file_and_environment(void **state)
{
    char scratch[VALUES_MAX][SETTING_TEXT_MAX];
    const char *values[VALUES_MAX];

    (void)state;
    for (enum setting_id id = 0; id < SETTINGS; id++) {
        const struct setting *setting = &settings[id];
        if (!setting->is_flag || id == SETTING_CONFIG) continue;
        set_required_variables(id);
        const size_t n = sample_values(setting, values, scratch);
        for (size_t i = 0; i < n; i++) {
            check_all_spellings(setting, setting->name, values[i]);
            if (setting->redis_name != NULL)
                check_all_spellings(setting, setting->redis_name, values[i]);
        }
    }
}

/* A value from CONFIG GET can be copied into a file or a flag. A duration needs the
 * suffix "ms". */
static void config_get_values_round_trip(void **state)
{
    static struct config c, again;
    struct config_error error;
    char scratch[VALUES_MAX][SETTING_TEXT_MAX], flag[TEXT_MAX], value[TEXT_MAX / 2];
    const char *values[VALUES_MAX];

    (void)state;
    for (enum setting_id id = 0; id < SETTINGS; id++) {
        if (!settings[id].is_flag || id == SETTING_CONFIG) continue;
        set_required_variables(id);
        for (size_t i = sample_values(&settings[id], values, scratch); i-- > 0;) {
            snprintf(flag, sizeof flag, "--%s=%s", settings[id].name, values[i]);
            assert_true(load_config(&c, &error, 2, (const char *const[]){"--insecure", flag}));
            config_format_value(&c, id, value, sizeof value);
            snprintf(flag, sizeof flag, "--%s=%s%s", settings[id].name, value,
                     settings[id].kind == SETTING_IS_TIME ? "ms" : "");
            assert_true(load_config(&again, &error, 2, (const char *const[]){"--insecure", flag}));
            assert_same_config(&c, &again, "what CONFIG GET tells", flag);
        }
    }
}

static void every_flag_is_in_the_help(void **state)
{
    struct mem mem = mem_for_test();
    struct buf text = buf_new(&mem);
    char flag[64];

    (void)state;
    config_format_help(&text);
    buf_put(&text, "", 1);
    for (enum setting_id id = 0; id < SETTINGS; id++) {
        if (!settings[id].is_flag) continue;
        snprintf(flag, sizeof flag, "\n  --%s", settings[id].name);
        if (id > 0) assert_non_null(strstr((const char *)text.at, flag));
        assert_true(settings[id].placeholder != NULL || settings[id].kind == SETTING_IS_SWITCH);
    }
    for (const char *line = strtok((char *)text.at, "\n"); line != NULL; line = strtok(NULL, "\n"))
        assert_in_range(strlen(line), 1, 80);
    buf_free(&text);
}

/* ---- encodings, the data directory and secret files ---- */

static void non_text_config_file_is_refused(void **state)
{
    static struct config c;
    struct config_error error;
    const char *const args[] = {"--config", path};

    (void)state;
    write_file("n\0a\0m\0e\0=\0a\0", 12);
    assert_false(load_config(&c, &error, 2, args));
    assert_non_null(strstr(error.text, "UTF-8"));
    write_file("\xff\xfe"
               "a",
               3);
    assert_false(load_config(&c, &error, 2, args));
    assert_non_null(strstr(error.text, path));
}

/* Version 0.1.0 treated quotes and comments on the `data` line as part of the directory
 * name. The raw value is kept so that host.c can check whether such a directory
 * exists. */
static void ambiguous_data_line_is_saved_verbatim(void **state)
{
    static struct config c;
    struct config_error error;
    const char *const args[] = {"--config", path, "--data", "x"};
    static const char *const lines[][2] = {
        {"data = /srv/a\n", ""},
        {"data = /srv/a # disk 2\r\n", "/srv/a # disk 2"},
        {"data = \"a\"", "\"a\""},
        {"data = 'a'\ndata = b", ""},
    };

    (void)state;
    for (size_t i = 0; i < sizeof lines / sizeof lines[0]; i++) {
        write_text_file(lines[i][0], 0);
        assert_true(load_config(&c, &error, 2, args));
        assert_string_equal(c.data_verbatim, lines[i][1]);
        assert_true(load_config(&c, &error, 4, args));
        assert_string_equal(c.data_verbatim, "");
    }
}

static void secret_is_first_line_in_any_encoding(void **state)
{
    static const struct {
        const char *file;
        size_t len;
        const char *secret;
        bool needs_repair;
    } files[] = {
        {"hunter2", 7, "hunter2", false},
        {"hunter2\n", 8, "hunter2", false},
        {"hunter2\r\n", 9, "hunter2", false},
        {"hunter2\r", 8, "hunter2", false},
        {"hunter2\nmore\n", 13, "hunter2", false},
        {"hunter2\rmore\r", 13, "hunter2", false},
        {"\xef\xbb\xbfhunter2\r\n", 12, "hunter2", false},
        {"\xff\xfeh\0u\0n\0t\0e\0r\0002\0\r\0\n\0", 20, "hunter2", false},
        {"a # b\"c", 7, "a # b\"c", false},
        {"\"hunter2\"\n", 10, "\"hunter2\"", true},
        {"'hunter2'\n", 10, "'hunter2'", true},
        {"# mine\n", 7, "# mine", true},
        {"hunter2 \n", 9, "hunter2 ", true},
        {"\x01\r\x02\xff\n\x03", 6, "\x01\r\x02\xff", false}, /* A binary secret. */
    };
    struct secret s;
    struct config_error error;

    (void)state;
    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++) {
        write_file(files[i].file, files[i].len);
        assert_true(secret_load(path, &s, &error));
        assert_int_equal(s.len, strlen(files[i].secret));
        assert_memory_equal(s.at, files[i].secret, s.len);
        assert_int_equal(secret_looks_mistyped(&s), files[i].needs_repair);
    }
    write_file("\nhunter2\n", 9);
    assert_false(secret_load(path, &s, &error));
    write_file("\xef\xbb\xbf", 3);
    assert_false(secret_load(path, &s, &error));
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, make_file, remove_file)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(every_flag_is_read_from_file_and_environment),
        TEST(config_get_values_round_trip),
        TEST(every_flag_is_in_the_help),
        TEST(non_text_config_file_is_refused),
        TEST(ambiguous_data_line_is_saved_verbatim),
        TEST(secret_is_first_line_in_any_encoding),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
