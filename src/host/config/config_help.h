/* SPDX-License-Identifier: Apache-2.0 */
/* Formats the descriptions in context/setting.def for people. The build generates the man
 * pages and the shell completion from these texts (packaging/help). */
#pragma once

#include "host/config/config.h"

/* Writes the default of a setting with its unit. The text is empty if the setting has no
 * default, or if the default depends on the machine or on other settings. */
void config_format_default(enum setting_id id, char out[CONFIG_PATH_MAX + 1]);
/* Appends the description of every flag, for `sennit server --help-all`. */
void config_format_help(struct buf *out);
/* Appends the description of the flags that most servers need, for `sennit server --help`. */
void config_format_common_help(struct buf *out);
/* Appends a config file that describes every setting and shows its default in a comment,
 * for `sennit config sample`. */
void config_format_sample(struct buf *out);
