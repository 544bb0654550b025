// @ts-check
// The parts of the API's bodies that the type-checked modules read. `crates/api-model` defines the bodies.

/**
 * @typedef {ReturnType<typeof import('./api.js').linkAt>} LinkAddress
 * @typedef {{ name: string, value: string | null }} Config
 * @typedef {{ kind: string, code: string, severity: string, message: string, fix: string, topic_count: number }} Risk
 * @typedef {{ state: string, age_ms?: number, cause?: string }} Aspect
 * @typedef {{ level: string, aspects?: Record<string, Aspect>, risks: Risk[], notes?: string[], standby_for?: string, schemas?: SchemaSync }} Protection
 * @typedef {{ kind: string, subject: string, version: number | null, id: number | null, detail: string }} SchemaConflict
 * @typedef {{ task_name: string, state: string, errors: { error_message: string }[], remarks?: string[] }} Task
 * @typedef {{ outcome: string, message: string, topics: string[] }} OutcomeGroup
 * @typedef {{ mirror_topic_name: string, source_topic_name: string }} TopicNames
 * @typedef {{ mirror_topic_name: string, source_topic_name?: string, offsets?: number, partitions: DivergentPartition[] }} Deletion
 */

/**
 * @typedef {object} Link
 * @property {string} link_name
 * @property {string | null} source_cluster
 * @property {string} source_cluster_id
 * @property {string} destination_cluster
 * @property {string} link_state
 * @property {string} health
 * @property {string[]} topic_names
 * @property {{ state_category: string, count: number }[]} category_counts
 * @property {{ health: string, count: number }[]} health_counts
 * @property {Protection} protection
 * @property {Task[]} tasks
 * @property {OperationSummary} [operation]
 * @property {string} [rescue_state]
 * @property {boolean} [auto_create_ended]
 * @property {boolean} [active_active]
 * @property {string[]} [other_standbys]
 */

/**
 * @typedef {object} OperationSummary
 * @property {number} number
 * @property {string} kind
 * @property {string} state
 * @property {string | null} back_link
 * @property {boolean} [wave]
 * @property {boolean} [stops_are_final]
 * @property {string | null} started_at
 * @property {string | null} ended_at
 */

/**
 * @typedef {object} Operation
 * @property {OperationSummary} operation
 * @property {string} source_cluster
 * @property {string} destination_cluster
 * @property {string | null} waiting_for
 * @property {number} topics_total
 * @property {number} topics_pending
 * @property {string} [stop_notice]
 * @property {OutcomeGroup[]} outcomes
 * @property {Deletion[]} deletions
 * @property {string[]} [blocked_topics]
 * @property {TopicNames[]} [ends]
 * @property {Protection | null} protection
 * @property {string[]} warnings
 * @property {string[]} next_steps
 * @property {string[]} [routine]
 * @property {string} total
 */

/**
 * @typedef {object} DivergentPartition
 * @property {number} partition
 * @property {number} log_start_offset
 * @property {number} mirrored_start_offset
 * @property {number} mirrored_end_offset
 * @property {number} log_end_offset
 */

/**
 * @typedef {object} SchemaSync
 * @property {string} state
 * @property {number | null} subjects
 * @property {number | null} versions
 * @property {number} conflict_count
 * @property {SchemaConflict[]} conflicts
 * @property {string[]} remarks
 * @property {number | null} age_ms
 * @property {number | null} reserved_id
 * @property {string | null} error
 */

export {};
