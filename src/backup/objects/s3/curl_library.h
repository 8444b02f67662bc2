/* SPDX-License-Identifier: Apache-2.0 */
/* Loads libcurl when it is first needed. Linking libcurl and its 30 libraries would add 4 MB and
 * several milliseconds to every server and every other command. */
#pragma once

#include <curl/curl.h>

struct curl_library {
    typeof(curl_global_init) *global_init;
    typeof(curl_easy_init) *init;
    typeof(curl_easy_cleanup) *cleanup;
    typeof(curl_easy_reset) *reset;
    typeof(curl_easy_setopt) *set;
    typeof(curl_easy_perform) *perform;
    typeof(curl_easy_getinfo) *get;
    typeof(curl_easy_strerror) *error_text;
    typeof(curl_slist_append) *list_append;
    typeof(curl_slist_free_all) *list_free;
};

/* Returns the library's functions, or NULL with the reason in *problem. */
const struct curl_library *curl_library_load(const char **problem);
