/**
 * A rule for oxlint: only `askHosts` asks many hosts, because it limits the requests and reports each silent
 * host. The rule knows a list of hosts by its name, or by the name of its element.
 */
const HOSTS = /^(host|peer|member)$|(hosts|peers|members)$/i;

const nameOf = (node) =>
  node?.type === 'CallExpression' ? nameOf(node.callee) : (node?.property ?? node)?.name;

const ask = {
  create: ({ report }) => ({
    CallExpression(node) {
      const [list] = node.arguments;
      if (node.callee.object?.name !== 'Promise' || list?.callee?.property?.name !== 'map') return;
      const names = [nameOf(list.callee.object), list.arguments[0]?.params?.[0]?.name];
      if (names.some((name) => HOSTS.test(name ?? '')))
        report({ node, message: 'Ask many hosts with askHosts (agent/cluster/gossip/ask-hosts.ts).' });
    },
  }),
};

export default { meta: { name: 'hosts' }, rules: { ask } };
