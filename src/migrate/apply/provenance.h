/* SPDX-License-Identifier: Apache-2.0 */
/* Records which users and function libraries an import has created. They belong to no keyspace, so
 * only these records distinguish one that the source has deleted from one that is sennit's own.
 *
 * The records are stored with MIRROR STORE in the keyspace `default`, for each position name. They
 * are unavailable if `default` has MODE multi or paxos, or if the user may not run MIRROR. */
#pragma once

#include "migrate/apply/apply.h"

enum provenance_kind { PROVENANCE_USERS = 'u', PROVENANCE_LIBRARIES = 'l' };

/* Appends a record to `out`, or nothing if it is absent. Returns false if it is unavailable. Both
 * functions set apply_error() when they fail. */
MUST_USE bool provenance_load(struct applier *a, enum provenance_kind kind, struct buf *out);
MUST_USE bool provenance_store(struct applier *a, enum provenance_kind kind, struct bytes record);
