/** Advice about autoscaling groups, which several commands and findings share. */

/** A plain `overlayd invite` would make an instance a permanent administrator. */
const GROUP_INVITE = '"overlayd invite --reusable --ephemeral --worker [--networks NAMES]"';

export const NEW_GROUP_TOKEN = `Run ${GROUP_INVITE} on a permanent administrator, and put the new token into the launch template and the configuration of the instances.`;

export const NO_PERMANENT_HOST = `If all permanent administrators are lost, restore the state directory of one from a backup. Without a backup, run "overlayd init" and ${GROUP_INVITE} on a new host. Then replace the instances, or run "overlayd leave --forget" and "overlayd join TOKEN" on each.`;
