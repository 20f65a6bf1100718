//! Matches the replies on a connection to their requests.

use std::collections::VecDeque;

use super::resp;
use super::rule::ReplyAction;

/// The unanswered requests, in order. `D` is the delay of a reply that does not come from the
/// server.
#[derive(Default)]
pub(super) struct Slots<D> {
    queue: VecDeque<Slot<D>>,
    resp3: bool,
    subscribes: bool,
}

struct Slot<D> {
    /// The number of replies to the request. A subscription gets one for each channel.
    replies: usize,
    /// The first word of the confirmations of a subscription.
    confirmed_by: Option<Vec<u8>>,
    action: ReplyAction,
    /// Set if the action does not wait for the server's reply. It applies after all earlier
    /// replies.
    at_once: Option<D>,
}

/// What a message from the server is.
#[derive(Debug)]
pub(super) enum Received {
    /// The reply to the request with this action.
    Reply(ReplyAction),
    /// A message of a subscription.
    Message,
    /// Something that no request asked for.
    Unsolicited,
}

impl<D> Slots<D> {
    /// Expects a reply to this request.
    pub(super) fn expect(
        &mut self,
        arguments: &[Vec<u8>],
        action: ReplyAction,
        at_once: Option<D>,
    ) {
        let name = arguments[0].to_ascii_lowercase();
        self.resp3 |= name == b"hello" && arguments.get(1).is_some_and(|version| version == b"3");
        let subscribes = name.ends_with(b"subscribe");
        self.subscribes |= subscribes;
        self.queue.push_back(Slot {
            replies: if subscribes {
                arguments.len().saturating_sub(1).max(1)
            } else {
                1
            },
            confirmed_by: subscribes.then_some(name),
            action,
            at_once,
        });
    }

    /// The next action, if it does not wait for the server's reply.
    pub(super) fn next_at_once(&mut self) -> Option<(D, ReplyAction)> {
        self.queue.front()?.at_once.as_ref()?;
        let slot = self.queue.pop_front()?;
        Some((slot.at_once?, slot.action))
    }

    /// Finds out what `received` is. All actions that do not wait for the server must have been
    /// taken out before, because the server is replying to a later request.
    pub(super) fn classify(&mut self, received: &[u8]) -> Received {
        if let Some(word) = self.push_word(received) {
            let front = self.queue.front();
            if front.is_none_or(|slot| slot.confirmed_by.as_deref() != Some(word)) {
                return if word.ends_with(b"message") {
                    Received::Message
                } else {
                    Received::Unsolicited
                };
            }
        }
        match self.queue.front_mut() {
            Some(slot) if slot.replies > 1 && !resp::is_error(received) => {
                slot.replies -= 1;
                Received::Reply(std::mem::replace(&mut slot.action, ReplyAction::Pass))
            }
            _ => match self.queue.pop_front() {
                Some(slot) => Received::Reply(slot.action),
                None => Received::Unsolicited,
            },
        }
    }

    /// The first word of a push. In RESP2, a push looks like a list. On connections with
    /// subscriptions, the only other lists are pongs.
    fn push_word<'a>(&self, received: &'a [u8]) -> Option<&'a [u8]> {
        match received.first() {
            Some(b'>') => Some(resp::first_word(received)),
            Some(b'*') if self.subscribes && !self.resp3 => {
                Some(resp::first_word(received)).filter(|word| *word != b"pong")
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::rule::Gate;
    use super::*;

    fn expect(slots: &mut Slots<()>, request: &str, action: ReplyAction, at_once: bool) {
        let arguments: Vec<_> = request.split(' ').map(|word| word.into()).collect();
        slots.expect(&arguments, action, at_once.then_some(()));
    }

    /// What each message from the server is, with the immediate actions before it.
    fn all(slots: &mut Slots<()>, received: &[&str]) -> String {
        let mut all = Vec::new();
        for word in received {
            while let Some(((), action)) = slots.next_at_once() {
                all.push(format!("{action:?}"));
            }
            all.push(format!("{:?}", slots.classify(word.as_bytes())));
        }
        all.join(" ").replace("Reply(", "(")
    }

    #[test]
    fn an_immediate_reply_does_not_shift_the_others() {
        let mut slots = Slots::default();
        expect(&mut slots, "INCR a", ReplyAction::Pass, false);
        expect(&mut slots, "INCR strange", ReplyAction::Cut, true);
        expect(&mut slots, "INCR strange", ReplyAction::Stall, true);
        expect(&mut slots, "INCR b", ReplyAction::Hold(Gate::new()), false);
        let met = all(&mut slots, &[":1\r\n", ":2\r\n", ":3\r\n"]);
        assert!(met.starts_with("(Pass) Cut Stall (Hold("), "{met}");
        assert!(met.ends_with(" Unsolicited"), "{met}");
    }

    #[test]
    fn messages_are_not_taken_for_replies() {
        for hello in ["HELLO 2", "HELLO 3 AUTH u p"] {
            let push = if hello == "HELLO 2" { "*" } else { ">" };
            let mut slots = Slots::default();
            expect(&mut slots, hello, ReplyAction::Pass, false);
            expect(&mut slots, "subscribe a b", ReplyAction::Cut, false);
            expect(&mut slots, "UNSUBSCRIBE", ReplyAction::Stall, false);
            expect(&mut slots, "PING", ReplyAction::Cut, false);
            let confirm =
                |word: &str| format!("{push}3\r\n${}\r\n{word}\r\n$1\r\nc\r\n:1\r\n", word.len());
            let received = [
                "%0\r\n",
                &confirm("subscribe"),
                &confirm("smessage"),
                &confirm("subscribe"),
                &confirm("sunsubscribe"),
                // Without channels, there is a confirmation for each subscription. The first one is
                // the reply.
                &confirm("unsubscribe"),
                &confirm("unsubscribe"),
                "*2\r\n$4\r\npong\r\n$0\r\n\r\n",
            ];
            assert_eq!(
                all(&mut slots, &received),
                "(Pass) (Cut) Message (Pass) Unsolicited (Stall) Unsolicited (Cut)",
                "{hello}"
            );
        }
    }

    #[test]
    fn lists_that_look_like_messages_are_replies() {
        let mut slots = Slots::default();
        expect(&mut slots, "LRANGE l 0 -1", ReplyAction::Cut, false);
        let list = "*2\r\n$7\r\nmessage\r\n$1\r\nx\r\n";
        assert_eq!(all(&mut slots, &[list]), "(Cut)");
        // Also on connections with subscriptions, where there are pushes.
        expect(&mut slots, "HELLO 3", ReplyAction::Pass, false);
        expect(&mut slots, "SUBSCRIBE c", ReplyAction::Pass, false);
        expect(&mut slots, "LRANGE l 0 -1", ReplyAction::Cut, false);
        let received = ["%0\r\n", ">3\r\n+subscribe\r\n+c\r\n:1\r\n", list];
        assert_eq!(all(&mut slots, &received), "(Pass) (Pass) (Cut)");
    }

    #[test]
    fn a_subscription_that_is_refused_gets_one_reply() {
        let mut slots = Slots::default();
        expect(&mut slots, "SUBSCRIBE a b c", ReplyAction::Pass, false);
        expect(&mut slots, "PING", ReplyAction::Cut, false);
        assert_eq!(
            all(&mut slots, &["-NOPERM no\r\n", "+PONG\r\n"]),
            "(Pass) (Cut)"
        );
    }
}
