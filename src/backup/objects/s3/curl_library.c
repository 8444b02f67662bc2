/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the functions of libcurl with dlopen(). See curl_library.h. */
#include "backup/objects/s3/curl_library.h"

#include <dlfcn.h>
#include <stdio.h>
#include <string.h>

enum { VERSION_MIN = 0x075800 }; /* 7.88.0, as in meson.build. */

/* ISO C has no conversion from void * to a function pointer, so the address is copied. */
static bool find_function(void *library, const char *name, void *function)
{
    void *address = dlsym(library, name);

    memcpy(function, &address, sizeof address);
    return address != NULL;
}

static bool find_functions(void *library, struct curl_library *f)
{
    return find_function(library, "curl_global_init", &f->global_init) &&
           find_function(library, "curl_easy_init", &f->init) &&
           find_function(library, "curl_easy_cleanup", &f->cleanup) &&
           find_function(library, "curl_easy_reset", &f->reset) &&
           find_function(library, "curl_easy_setopt", &f->set) &&
           find_function(library, "curl_easy_perform", &f->perform) &&
           find_function(library, "curl_easy_getinfo", &f->get) &&
           find_function(library, "curl_easy_strerror", &f->error_text) &&
           find_function(library, "curl_slist_append", &f->list_append) &&
           find_function(library, "curl_slist_free_all", &f->list_free);
}

/* The library at run time can be older than the one that the build has checked. */
static bool is_new_enough(void *library, const char **problem)
{
    static char text[100];
    typeof(curl_version_info) *version_info;

    if (!find_function(library, "curl_version_info", &version_info)) return true;
    const curl_version_info_data *info = version_info(CURLVERSION_FIRST);
    snprintf(text, sizeof text, "version %s is too old; install 7.88 or later", info->version);
    *problem = text;
    return info->version_num >= VERSION_MIN;
}

const struct curl_library *curl_library_load(const char **problem)
{
    static struct curl_library functions;
    static bool is_loaded;

    if (is_loaded) return &functions;
    void *library = dlopen("libcurl.so.4", RTLD_NOW | RTLD_LOCAL);
    if (library != NULL && !is_new_enough(library, problem)) return NULL;
    if (library == NULL || !find_functions(library, &functions)) {
        *problem = dlerror();
        return NULL;
    }
    const CURLcode code = functions.global_init(CURL_GLOBAL_DEFAULT);
    *problem = functions.error_text(code);
    is_loaded = code == CURLE_OK;
    return is_loaded ? &functions : NULL;
}
