/* SPDX-License-Identifier: Apache-2.0 */
/* Loads libcurl when it is first needed. Linking libcurl and its 30 libraries would add 4 MB and
 * several milliseconds to every server and every other command. */
#pragma once

#include <curl/curl.h>

struct curl_library {
    __typeof__(curl_global_init) *global_init;
    __typeof__(curl_easy_init) *init;
    __typeof__(curl_easy_cleanup) *cleanup;
    __typeof__(curl_easy_reset) *reset;
    __typeof__(curl_easy_setopt) *set;
    __typeof__(curl_easy_perform) *perform;
    __typeof__(curl_easy_getinfo) *get;
    __typeof__(curl_easy_strerror) *error_text;
    __typeof__(curl_slist_append) *list_append;
    __typeof__(curl_slist_free_all) *list_free;
};

/* Returns the library's functions, or NULL with the reason in *problem. */
const struct curl_library *curl_library_load(const char **problem);
