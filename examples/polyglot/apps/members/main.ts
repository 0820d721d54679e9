import { app, serve, sql, type Delivery } from "./app.ts";
import body from "./event-schemas/members_member_joined_v1.json" with { type: "json" };
import type { CreditGranted } from "./events/credits_credit_granted_v1.js";
import type { MemberJoined } from "./events/members_member_joined_v1.js";

app.post<Delivery<CreditGranted>>("/events/activate-member", async ({ body: event }) => {
  const { member_id, cents } = event.data;
  await sql.begin(async (tx) => {
    const [{ claim }] = await tx`select mesh.claim(${event.delivery})`;
    if (!claim) return;
    await tx`update member set cents = cents + ${cents} where member_id = ${member_id}`;
    await tx`select mesh.cancel_scheduled('members.activation_overdue', ${member_id})`;
    await tx`select mesh.publish('members.member_activated.v1', ${member_id}, ${tx.json({ member_id })})`;
  });
});

app.post<{ Body: MemberJoined }>("/members", { schema: { body } }, async (request, reply) => {
  await sql`
    with joined as (insert into member values (${request.body.member_id}) on conflict do nothing returning member_id)
    select mesh.publish('members.member_joined.v1', member_id, to_json(joined), emitter => 'join'),
           mesh.schedule('members.activation_overdue.v1', member_id, to_json(joined), delay => '1 day', emitter => 'join')
    from joined`;
  return reply.code(202).send(request.body);
});

await serve();
