# SPDX-License-Identifier: Apache-2.0
apiVersion: v2
name: sennit
description: A replicated key-value store that speaks the Redis protocol
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.25.0-0"
