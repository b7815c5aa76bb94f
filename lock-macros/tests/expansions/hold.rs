impl Service {
    async fn write(&self, id: u64) -> Result<u64, Failure> {
        let __lock_name = ::lock_runtime::__private::concat!(
            ::lock_runtime::__private::module_path!(), "::", "write"
        );
        {
            use ::lock_runtime::__private::arguments as __lock_arguments;
            let () = __lock_arguments::key;
            let () = __lock_arguments::ttl;
            let () = __lock_arguments::on_lost;
            let () = __lock_arguments::extend;
            let () = __lock_arguments::max_hold;
            let () = __lock_arguments::lease;
            let () = __lock_arguments::fenced;
        }
        let __lock_keys = [::lock_runtime::__private::IntoKey::into_key(id)];
        let __lock_request = ::lock_runtime::__private::request(__lock_name, __lock_keys)
            .ttl(::lock_runtime::__private::Duration::from_millis(8000u64))
            .on_lost(::lock_runtime::OnLost::Continue)
            .extend(self.extends())
            .max_hold(::lock_runtime::__private::Duration::from_millis(3600000u64))
            .fenced(true)
            .without_on_cancel(false);
        let mut __lock_guard = ::lock_runtime::__private::Guard::new(__lock_request);
        if let ::lock_runtime::__private::Err(__lock_error) = __lock_guard
            .acquire()
            .await
        {
            return <Result<
                u64,
                Failure,
            > as ::lock_runtime::fallback::FromLockError>::from_lock_error(__lock_error);
        }
        let __lock_outcome = ::lock_runtime::__private::KeptUntilReleased({
            let __lock_body = ::lock_runtime::__private::pin!(
                async move { if let ::lock_runtime::__private::Some(__lock_value) =
                ::lock_runtime::__private::None:: < Result < u64, Failure > > { return
                __lock_value; } let held = ::lock_runtime::__private::running_lease();
                #[allow(clippy::used_underscore_binding)] let held : &
                ::lock_runtime::Lease = & held; { self.store(id, held.fence()). await } }
            );
            __lock_guard.run(__lock_body).await
        });
        __lock_guard.finish(__lock_outcome.0.is_ok()).await;
        return match __lock_outcome.0 {
            ::lock_runtime::__private::Ok(__lock_value) => __lock_value,
            ::lock_runtime::__private::Err(__lock_error) => {
                <Result<
                    u64,
                    Failure,
                > as ::lock_runtime::fallback::FromLockError>::from_lock_error(
                    __lock_error,
                )
            }
        };
    }
}
